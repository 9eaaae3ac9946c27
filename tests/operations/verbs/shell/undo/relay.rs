//! A relay between a command and its server, which lets a test act between the command's requests.

use std::{
    io::{self, Read, Write},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    process::Command,
    sync::atomic::{AtomicBool, Ordering},
    thread,
};
use support::Ran;

pub(super) struct Relay {
    listener: TcpListener,
    server: SocketAddr,
    piece_bytes: usize,
}

impl Relay {
    /// Requests are forwarded in pieces of at most `piece_bytes`.
    pub(super) fn to(server: SocketAddr, piece_bytes: usize) -> Self {
        Self { listener: TcpListener::bind("127.0.0.1:0").unwrap(), server, piece_bytes }
    }

    pub(super) fn address(&self) -> SocketAddr {
        self.listener.local_addr().unwrap()
    }

    /// Runs `command`, and calls `before` with each piece of its requests before the server receives it.
    pub(super) fn run(&self, mut command: Command, mut before: impl FnMut(&mut [u8])) -> Ran {
        let has_ended = AtomicBool::new(false);
        thread::scope(|scope| {
            let running = scope.spawn(|| {
                let ran = thread::spawn(move || Ran::of(&mut command, "")).join();
                has_ended.store(true, Ordering::SeqCst);
                TcpStream::connect(self.address()).expect("the connection that ends the loop");
                ran.unwrap()
            });
            while !has_ended.load(Ordering::SeqCst) {
                self.forward(self.listener.accept().unwrap().0, &mut before);
            }
            running.join().unwrap()
        })
    }

    fn forward(&self, mut client: TcpStream, before: &mut impl FnMut(&mut [u8])) {
        let mut server = TcpStream::connect(self.server).unwrap();
        let [mut from, mut to] = [&server, &client].map(|stream| {
            let _ = stream.set_nodelay(true);
            stream.try_clone().unwrap()
        });
        let replies = thread::spawn(move || {
            let _ = io::copy(&mut from, &mut to);
            let _ = to.shutdown(Shutdown::Both);
        });
        let mut piece = vec![0; self.piece_bytes];
        while let Ok(count @ 1..) = client.read(&mut piece) {
            before(&mut piece[..count]);
            if server.write_all(&piece[..count]).is_err() {
                break;
            }
        }
        let _ = server.shutdown(Shutdown::Both);
        replies.join().unwrap();
    }
}
