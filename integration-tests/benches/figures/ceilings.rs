//! What this machine can do at most: plain loops that only move the bytes. A broker that needs no more than these does
//! nothing else.

use std::fs::File;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use ottla_integration_tests::work_directory;
use rustix::fs::{OFlags, fcntl_setfl};
use rustix::time::{ClockId, clock_gettime};

use crate::sample::Sample;
use crate::{Options, median_ms};

/// Requests that a client has in flight, as with librdkafka.
const IN_FLIGHT: usize = 4;
/// About a full batch of librdkafka.
const CHUNK: usize = 1 << 20;
const TRIES: usize = 3;
/// The size and the alignment of a direct write.
const BLOCK: usize = 4096;

/// MB/s of this many threads that each append to a file and sync it.
pub fn synced_mb_s(options: &Options, threads: i32) -> f64 {
    let files: Vec<File> = (0..threads).map(|_| file()).collect();
    let (began, chunk) = (Instant::now(), &vec![b'x'; CHUNK]);
    std::thread::scope(|scope| {
        for file in &files {
            scope.spawn(move || {
                while began.elapsed() < options.time(1_000) {
                    append_and_sync(file, chunk);
                }
            });
        }
    });
    let bytes: u64 = files.iter().map(|file| file.metadata().expect("a size").len()).sum();
    bytes as f64 / 1e6 / began.elapsed().as_secs_f64()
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
        append_and_sync(&file, aligned);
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

/// Seconds of CPU per GB of a server that receives, checksums and writes, and of one that reads and sends.
pub fn cpu_s_per_gb(options: &Options) -> [Sample; 2] {
    let files = [(); TRIES].map(|()| file());
    let received = files.iter().map(|file| receive(options.scaled(400_000_000), file)).collect();
    [received, files.iter().map(send).collect()]
}

fn file() -> File {
    tempfile::tempfile_in(work_directory()).expect("a file")
}

fn append_and_sync(mut file: &File, bytes: &[u8]) {
    file.write_all(bytes).expect("room on the disk");
    file.sync_data().expect("a disk that syncs");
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

fn receive(total: u64, file: &File) -> f64 {
    let mut file = file.try_clone().expect("a descriptor");
    let (mut client, thread) = server(move |mut stream| {
        let mut buffer = vec![0; CHUNK];
        while stream.read_exact(&mut buffer).is_ok() {
            std::hint::black_box(crc_fast::crc32_iscsi(&buffer));
            file.write_all(&buffer).expect("room on the disk");
            stream.write_all(b"ok").expect("the client reads");
        }
    });
    let block = vec![b'x'; CHUNK];
    let count = usize::try_from(total).expect("fits") / CHUNK;
    let mut acknowledged = [0; 2];
    for sent in 0..count {
        client.write_all(&block).expect("the server reads");
        if sent >= IN_FLIGHT {
            client.read_exact(&mut acknowledged).expect("the server answers");
        }
    }
    for _ in 0..IN_FLIGHT.min(count) {
        client.read_exact(&mut acknowledged).expect("the server answers");
    }
    drop(client);
    thread.join().expect("the server ends") / ((count * CHUNK) as f64 / 1e9)
}

/// Sends a file.
fn send(file: &File) -> f64 {
    let file = file.try_clone().expect("a descriptor");
    let (mut client, thread) = server(move |mut stream| {
        let mut buffer = vec![0; CHUNK];
        let size = file.metadata().expect("a size").len();
        for at in (0..size / CHUNK as u64).map(|chunk| chunk * CHUNK as u64) {
            file.read_exact_at(&mut buffer, at).expect("what was written");
            stream.write_all(&buffer).expect("the client reads");
        }
    });
    let mut sink = vec![0; CHUNK];
    let mut received = 0;
    loop {
        match client.read(&mut sink).expect("the server sends") {
            0 => break,
            count => received += count,
        }
    }
    thread.join().expect("the server ends") / (received as f64 / 1e9)
}
