//! Downloads a backup, and tells a node that is busy with it from one that has frozen.

use crate::management::Api;
use rollcall_terminal::failure::Failure;
use std::{
    io::{self, Cursor, Read},
    sync::mpsc::{Receiver, RecvTimeoutError, sync_channel},
    thread,
    time::Duration,
};

/// The node sends nothing while it encodes or fetches a state. After this long, it must answer another request.
const SILENCE_MAX: Duration = Duration::from_secs(5);
const FAILED_PROBES_MAX: usize = 2;
const CHUNK_BYTES: u64 = 256 * 1024;
const BUFFERED_CHUNKS_MAX: usize = 4;

/// A thread reads the response, because a blocked read cannot be interrupted.
pub(super) struct Download {
    probe: Api,
    /// An empty chunk marks the end.
    chunks: Receiver<Result<Vec<u8>, Failure>>,
    chunk: Cursor<Vec<u8>>,
}

impl Download {
    /// `api` has the long timeout of a download, and `probe` that of an ordinary request.
    pub(super) fn start(api: &Api, probe: &Api) -> Result<Download, Failure> {
        let (sender, chunks) = sync_channel(BUFFERED_CHUNKS_MAX);
        let api = api.clone();

        thread::spawn(move || {
            let mut body = match api.stream("backup") {
                Ok(body) => body.into_with_config().limit(u64::MAX).reader(),
                Err(failure) => return drop(sender.send(Err(failure))),
            };

            // The first chunk only reports that the node has accepted the request.
            let mut chunk = Ok(Vec::new());
            while sender.send(chunk).is_ok() {
                let mut bytes = Vec::new();
                let read = body.by_ref().take(CHUNK_BYTES).read_to_end(&mut bytes);
                chunk = read.map(|_| bytes).map_err(|error| Failure::new(error.to_string()));
            }
        });

        let download = Download { probe: probe.clone(), chunks, chunk: Cursor::default() };
        download.next_chunk()?;
        Ok(download)
    }

    fn next_chunk(&self) -> Result<Vec<u8>, Failure> {
        let mut failed_probes = 0;
        while failed_probes < FAILED_PROBES_MAX {
            match self.chunks.recv_timeout(SILENCE_MAX) {
                Ok(chunk) => return chunk,
                Err(RecvTimeoutError::Disconnected) => break,
                Err(RecvTimeoutError::Timeout) if self.is_node_responding() => failed_probes = 0,
                Err(RecvTimeoutError::Timeout) => failed_probes += 1,
            }
        }

        Err(Failure::new(format!("the node at {} does not respond; use another one with --url", self.probe.url)))
    }

    /// Any status counts.
    fn is_node_responding(&self) -> bool {
        self.probe.agent.get(format!("{}/readyz", self.probe.url)).call().is_ok()
    }
}

impl Read for Download {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.chunk.position() == self.chunk.get_ref().len() as u64 {
            let next = self.next_chunk().map_err(|failure| io::Error::other(failure.messages().join("; ")))?;
            self.chunk = Cursor::new(next);
        }

        self.chunk.read(buffer)
    }
}
