//! A session that stays alive while it is idle, as with a client library. On a busy machine, a round of the
//! generator can take longer than the session timeout.

use super::requests::{Closed, call};
use crate::scenes::TIMEOUT_MS;
use std::{
    sync::{
        Arc, Mutex, MutexGuard,
        mpsc::{self, RecvTimeoutError, Sender},
    },
    time::Duration,
};
use support::{
    Client, Server,
    client::{self, Handshake},
};
use zkfast_wire::OpCode;

const HEARTBEAT: Duration = Duration::from_millis(TIMEOUT_MS as u64 / 6);

pub struct Session {
    client: Arc<Mutex<Client>>,
    /// The heartbeats end when this is dropped.
    _alive: Sender<()>,
}

impl Session {
    pub fn open(server: &Server) -> Result<Self, Closed> {
        let client = Client::handshake(server.address, &Handshake::new(TIMEOUT_MS)).map_err(|_| Closed)?;
        let client = Arc::new(Mutex::new(client));
        let (alive, ended) = mpsc::channel();
        let shared = Arc::clone(&client);
        std::thread::spawn(move || {
            while ended.recv_timeout(HEARTBEAT) == Err(RecvTimeoutError::Timeout) {
                // The generator finds a closed connection at the end of its round.
                let _ = shared.try_lock().map(|mut idle| touch(&mut idle));
            }
        });
        Ok(Self { client, _alive: alive })
    }

    pub fn client(&self) -> MutexGuard<'_, Client> {
        self.client.lock().expect("no heartbeat has failed")
    }

    pub fn touch(&self) -> Result<(), Closed> {
        touch(&mut self.client())
    }
}

fn touch(client: &mut Client) -> Result<(), Closed> {
    call(client, OpCode::Exists, &client::path_watch("/", false)).map(drop)
}
