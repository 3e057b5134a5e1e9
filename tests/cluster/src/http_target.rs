//! An HTTP endpoint for sinks, which records what it accepts and can be made to fail.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, Weak};
use std::thread;

/// A request, with lower-case header names.
#[derive(Clone, Debug)]
pub struct Request {
    pub headers: BTreeMap<String, String>,
    pub body: Vec<u8>,
}

/// Chooses the status for a request. `None` leaves it without a response. 429 comes with `Retry-After: 1`.
type Respond = Box<dyn FnMut(&Request) -> Option<u16> + Send>;

struct State {
    respond: Respond,
    accepted: Vec<Request>,
    json_body: String,
}

pub struct HttpTarget {
    pub address: SocketAddr,
    state: Option<Arc<Mutex<State>>>,
}

impl HttpTarget {
    /// Listens on a free port of this IP address, and responds with 200.
    #[must_use]
    pub fn start(ip: std::net::IpAddr) -> Self {
        let listener = TcpListener::bind((ip, 0)).unwrap();
        let address = listener.local_addr().unwrap();
        let state = Arc::new(Mutex::new(State {
            respond: Box::new(|_| Some(200)),
            accepted: Vec::new(),
            json_body: String::new(),
        }));

        let shared = Arc::downgrade(&state);
        thread::spawn(move || {
            for stream in listener.incoming().flatten().take_while(|_| shared.strong_count() > 0) {
                let shared = shared.clone();
                thread::spawn(move || serve(stream, &shared));
            }
        });

        HttpTarget { address, state: Some(state) }
    }

    #[must_use]
    pub fn url(&self) -> String {
        format!("http://{}/", self.address)
    }

    pub fn respond_with(&self, respond: impl FnMut(&Request) -> Option<u16> + Send + 'static) {
        self.state.as_ref().unwrap().lock().unwrap().respond = Box::new(respond);
    }

    pub fn set_json_body(&self, body: String) {
        self.state.as_ref().unwrap().lock().unwrap().json_body = body;
    }

    /// Removes and returns the requests that got a 2xx status, in order.
    #[must_use]
    pub fn take_accepted(&self) -> Vec<Request> {
        std::mem::take(&mut self.state.as_ref().unwrap().lock().unwrap().accepted)
    }
}

impl Drop for HttpTarget {
    fn drop(&mut self) {
        self.state = None;
        // Wakes the accepting thread.
        let _ = TcpStream::connect(self.address);
    }
}

fn serve(mut stream: TcpStream, state: &Weak<Mutex<State>>) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut reader = BufReader::new(stream.try_clone()?);
    loop {
        let request = read_request(&mut reader)?;
        let (status, body) = {
            let state = state.upgrade().ok_or(io::ErrorKind::NotConnected)?;
            let mut state = state.lock().unwrap();
            let status = (state.respond)(&request);
            state.accepted.extend(status.filter(|status| *status < 300).map(|_| request));
            (status, state.json_body.clone())
        };

        let Some(status) = status else { continue };
        let retry_after = if status == 429 { "Retry-After: 1\r\n" } else { "" };
        let content_type = if body.is_empty() { "" } else { "Content-Type: application/json\r\n" };
        let headers = format!("{retry_after}{content_type}Content-Length: {}\r\n", body.len());
        stream.write_all(format!("HTTP/1.1 {status} Status\r\n{headers}\r\n{body}").as_bytes())?;
    }
}

fn read_request(reader: &mut BufReader<TcpStream>) -> io::Result<Request> {
    let mut headers = BTreeMap::new();
    loop {
        let mut line = String::new();
        if reader.read_line(&mut line)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }

        if line == "\r\n" {
            break;
        }

        headers.extend(line.split_once(": ").map(|(name, value)| (name.to_lowercase(), value.trim_end().to_owned())));
    }

    let mut body = vec![0; headers.get("content-length").and_then(|length| length.parse().ok()).unwrap_or(0)];
    reader.read_exact(&mut body)?;
    Ok(Request { headers, body })
}
