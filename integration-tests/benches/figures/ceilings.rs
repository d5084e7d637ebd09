//! Plain loops that only move the bytes. They show how much of a broker's cost is that of the machine.

use std::fs::File;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use ottla_integration_tests::work_directory;
use rustix::fs::{OFlags, fcntl_setfl};
use rustix::time::{ClockId, clock_gettime};

use crate::batches::{self, IN_FLIGHT, PRODUCERS};
use crate::bulk::{self, TURN_BYTES};
use crate::{mb_s, median_ms};

/// About a full fetch response.
const CHUNK: usize = 1 << 20;
/// About a batch of 1,000 records. Like a real one, it does not end at the end of a page.
const BATCH: usize = 1_033_000;
/// The size and the alignment of a direct write.
const BLOCK: usize = 4096;

/// A server with a thread and a file for each producer, which receives, checksums and writes. It syncs only at the end of a turn.
pub struct Writes(Vec<File>);

impl Writes {
    pub fn new() -> Writes {
        Writes((0..PRODUCERS).map(|_| file()).collect())
    }

    /// The figures of [`bulk::cost`] in one turn.
    pub fn cost(&self, length: Duration) -> [f64; 2] {
        let mut server_cpu_s_per_gb = 0.0;
        let [rate, cpu] = bulk::cost(|| {
            let began = Instant::now();
            let (bytes, cpu_s) = std::thread::scope(|scope| {
                let producers: Vec<_> =
                    self.0.iter().map(|file| scope.spawn(|| produce(file, length))).collect();
                let results = producers.into_iter().map(|producer| producer.join().expect("it succeeds"));
                results.fold((0.0, 0.0), |sum, [bytes, cpu_s]| (sum.0 + bytes, sum.1 + cpu_s))
            });
            server_cpu_s_per_gb = cpu_s / (bytes / 1e9);
            [bytes, began.elapsed().as_secs_f64()]
        });
        // The server runs in this process, so it was subtracted with the clients.
        [rate, cpu + server_cpu_s_per_gb]
    }
}

/// A server that sends a file from the page cache again and again.
pub struct Reads(File);

impl Reads {
    pub fn new(bytes: usize) -> Reads {
        let (mut file, chunk) = (file(), vec![b'x'; CHUNK]);
        (0..bytes / CHUNK).for_each(|_| file.write_all(&chunk).expect("room on the disk"));
        Reads(file)
    }

    /// MB/s, and the server's seconds of CPU per GB.
    pub fn cost(&self, length: Duration) -> [f64; 2] {
        let (file, began) = (self.0.try_clone().expect("a descriptor"), Instant::now());
        let (mut client, thread) = server(move |mut stream| {
            let (mut buffer, size) = (vec![0; CHUNK], file.metadata().expect("a size").len());
            for position in (0..size).step_by(CHUNK).cycle().take_while(|_| began.elapsed() < length) {
                file.read_exact_at(&mut buffer, position).expect("what was written");
                stream.write_all(&buffer).expect("the client reads");
            }
        });
        let (mut buffer, mut bytes) = (vec![0; CHUNK], 0.0);
        while client.read_exact(&mut buffer).is_ok() {
            bytes += CHUNK as f64;
        }
        [
            mb_s([bytes, began.elapsed().as_secs_f64()]),
            thread.join().expect("the server ends") / (bytes / 1e9),
        ]
    }
}

/// The median milliseconds until a server has received this request, written it, synced it and replied.
///
/// Like the journal, the server overwrites a file with direct writes. An append would also have to sync the file's size, and a
/// broker could beat that.
pub fn synced_reply_ms(request: &[u8], length: Duration) -> f64 {
    let (file, request_bytes) = (file(), request.len());
    // A file system that refuses direct writes also refuses the journal's.
    fcntl_setfl(&file, OFlags::DIRECT).ok();
    let (mut client, thread) = server(move |mut stream| {
        let mut memory = vec![b'x'; CHUNK + BLOCK];
        let start = memory.as_ptr().align_offset(BLOCK);
        let aligned = &mut memory[start..start + CHUNK];
        file.write_all_at(aligned, 0).and_then(|()| file.sync_data()).expect("room on the disk");
        let mut position = 0;
        while stream.read_exact(&mut aligned[..request_bytes]).is_ok() {
            file.write_all_at(&aligned[..request_bytes.next_multiple_of(BLOCK)], position as u64)
                .expect("room on the disk");
            file.sync_data().expect("a disk that syncs");
            stream.write_all(b"ok").expect("the client reads");
            position = (position + BLOCK) % CHUNK;
        }
    });
    let p50 = median_ms(length, || {
        client.write_all(request).expect("the server reads");
        client.read_exact(&mut [0; 2]).expect("the server answers");
    });
    drop(client);
    thread.join().expect("the server ends");
    p50
}

/// The p99 of [`batches::paced`] for a server that receives a batch, appends it to a file, syncs it and replies.
pub fn paced_synced_p99_ms(goes_on: impl Fn() -> bool) -> f64 {
    let (mut file, request) = (file(), batches::batch());
    let mut buffer = request.clone();
    let (mut client, thread) = server(move |mut stream| {
        while stream.read_exact(&mut buffer).is_ok() {
            file.write_all(&buffer).and_then(|()| file.sync_data()).expect("room on the disk");
            stream.write_all(b"ok").expect("the client reads");
        }
    });
    let write = || {
        client.write_all(&request).and_then(|()| client.read_exact(&mut [0; 2])).expect("the server answers")
    };
    let (p99, ()) = batches::paced_calls(write, goes_on);
    drop(client);
    thread.join().expect("the server ends");
    p99
}

fn file() -> File {
    tempfile::tempfile_in(work_directory()).expect("a file")
}

fn thread_cpu_s() -> f64 {
    let now = clock_gettime(ClockId::ThreadCPUTime);
    now.tv_sec as f64 + now.tv_nsec as f64 / 1e9
}

/// Runs `serve` for one connection on its own thread, which returns its processor seconds.
fn server(serve: impl FnOnce(TcpStream) + Send + 'static) -> (TcpStream, JoinHandle<f64>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address");
    let thread = std::thread::spawn(move || {
        let (stream, _) = listener.accept().expect("a client");
        stream.set_nodelay(true).expect("a socket option");
        let began = thread_cpu_s();
        serve(stream);
        thread_cpu_s() - began
    });
    let client = TcpStream::connect(address).expect("the server listens");
    client.set_nodelay(true).expect("a socket option");
    (client, thread)
}

/// One producer of [`Writes`] and its server. Returns the bytes, and the server's seconds of CPU.
fn produce(file: &File, length: Duration) -> [f64; 2] {
    let mut file = file.try_clone().expect("a descriptor");
    let (mut client, thread) = server(move |mut stream| {
        let mut buffer = vec![0; BATCH];
        while stream.read_exact(&mut buffer).is_ok() {
            std::hint::black_box(crc_fast::crc32_iscsi(&buffer));
            file.write_all(&buffer).expect("room on the disk");
            stream.write_all(b"ok").expect("the client reads");
        }
    });
    let (began, request, mut sent) = (Instant::now(), vec![b'x'; BATCH], 0);
    while began.elapsed() < length && ((sent * BATCH) as f64) < TURN_BYTES / f64::from(PRODUCERS) {
        client.write_all(&request).expect("the server reads");
        sent += 1;
        if sent >= IN_FLIGHT {
            client.read_exact(&mut [0; 2]).expect("the server answers");
        }
    }
    client.shutdown(Shutdown::Write).expect("an open connection");
    [(sent * BATCH) as f64, thread.join().expect("the server ends")]
}
