//! A proxy that closes the connection instead of returning the response to the first change of users.

use std::{
    io::{Read as _, Write as _},
    net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
};

/// Returns the proxy's URL, and the number of requests that change users.
pub(super) fn start(admin: SocketAddr) -> (String, Arc<AtomicUsize>) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let changes = Arc::new(AtomicUsize::new(0));
    let proxy = (format!("http://{}", listener.local_addr().unwrap()), changes.clone());
    thread::spawn(move || {
        for client in listener.incoming().map(Result::unwrap) {
            let node = TcpStream::connect(admin).unwrap();
            let counted = changes.clone();
            let seen = changes.clone();
            copy_while(&client, &node, move |request| {
                counted.fetch_add(usize::from(request.starts_with(b"POST /api/v1/manifest/users")), Ordering::SeqCst);
                true
            });
            copy_while(&node, &client, move |_| seen.load(Ordering::SeqCst) != 1);
        }
    });

    proxy
}

fn copy_while(from: &TcpStream, to: &TcpStream, passes: impl Fn(&[u8]) -> bool + Send + 'static) {
    let mut from = from.try_clone().unwrap();
    let mut to = to.try_clone().unwrap();
    let mut buffer = [0; 4_096];
    thread::spawn(move || {
        while let Ok(count @ 1..) = from.read(&mut buffer) {
            if !passes(&buffer[..count]) || to.write_all(&buffer[..count]).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Both);
    });
}
