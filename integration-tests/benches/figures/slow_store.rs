//! Stands between a client and an S3 server on loopback: counts the requests, and delays each.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use ottla_integration_tests::wait::let_pass;

const METHODS: [&[u8]; 5] = [b"GET /", b"HEAD /", b"PUT /", b"POST /", b"DELETE /"];
const BUFFER_BYTES: usize = 1 << 20;

/// Dropping it ends the listener. A connection's threads end with that connection.
pub struct SlowStore {
    pub address: SocketAddr,
    requests: Arc<AtomicU64>,
    is_over: Arc<AtomicBool>,
    accepting: Option<JoinHandle<()>>,
}

impl SlowStore {
    pub fn start(server: SocketAddr, delay: Duration) -> SlowStore {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("its address");
        let (requests, is_over) = (Arc::<AtomicU64>::default(), Arc::<AtomicBool>::default());
        let (counted, ended) = (Arc::clone(&requests), Arc::clone(&is_over));
        let accepting = thread::spawn(move || {
            for client in listener.incoming().flatten().take_while(|_| !ended.load(Ordering::SeqCst)) {
                let counted = Arc::clone(&counted);
                // The client sees the failure of its connection.
                thread::spawn(move || serve(&client, server, delay, &counted).ok());
            }
        });
        SlowStore { address, requests, is_over, accepting: Some(accepting) }
    }

    pub fn requests(&self) -> u64 {
        self.requests.load(Ordering::SeqCst)
    }
}

impl Drop for SlowStore {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::SeqCst);
        if let (Ok(_wakes_it), Some(accepting)) = (TcpStream::connect(self.address), self.accepting.take()) {
            accepting.join().expect("it does not panic");
        }
    }
}

fn serve(client: &TcpStream, server: SocketAddr, delay: Duration, requests: &AtomicU64) -> io::Result<()> {
    let server = TcpStream::connect(server)?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    thread::scope(|scope| {
        scope.spawn(|| pass_on(&server, client, |_| {}));
        // A client sends a request only when it has the last response, so each begins a read.
        pass_on(client, &server, |bytes| {
            if METHODS.iter().any(|method| bytes.starts_with(method)) {
                requests.fetch_add(1, Ordering::SeqCst);
                let_pass(delay);
            }
        });
    });
    Ok(())
}

fn pass_on(mut from: &TcpStream, mut to: &TcpStream, before: impl Fn(&[u8])) {
    let mut buffer = vec![0; BUFFER_BYTES];
    while let Ok(count @ 1..) = from.read(&mut buffer) {
        before(&buffer[..count]);
        if to.write_all(&buffer[..count]).is_err() {
            break;
        }
    }
    // It may be closed already.
    to.shutdown(Shutdown::Both).ok();
}
