//! Members of Apache's 3.8.0 can fall asleep with a request in their queue, until the next one comes (ZOOKEEPER-4537). Clients of
//! people ping; that of the tests would wait until its session is over. So whoever waits for such a server has it woken.
//! This applies only if `ZKFAST_APACHE_CLASS_PATH` selects a version that the tests did not download. Theirs need no such extra sessions.

use super::{Client, DEADLINE, Handshake};
use std::{
    io::Write,
    net::{SocketAddr, TcpStream},
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

/// After so long without a word it is woken, so many times at most.
const SLEEP_MAX: Duration = Duration::from_secs(1);
const WAKINGS_MAX: usize = 2;

fn sleepers() -> MutexGuard<'static, Vec<SocketAddr>> {
    static SLEEPERS: Mutex<Vec<SocketAddr>> = Mutex::new(Vec::new());
    SLEEPERS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Such a server listens there from now on.
pub fn add(address: SocketAddr) {
    if std::env::var("ZKFAST_APACHE_CLASS_PATH").is_ok_and(|jars| !jars.contains("target/tools/apache")) {
        sleepers().push(address);
    }
}

/// Whoever listened there does so no more.
pub fn remove(address: SocketAddr) {
    sleepers().retain(|sleeper| *sleeper != address);
}

/// `client` has asked something. If its server is one of these and says nothing, another client asks for a session.
pub fn wake_for(client: &mut Client) {
    let Ok(address) = client.stream().peer_addr() else { return };
    // A test that has set a limit of its own measures the silence.
    let is_patient = || client.stream().read_timeout().is_ok_and(|limit| limit == Some(DEADLINE));
    if !sleepers().contains(&address) || !is_patient() {
        return;
    }
    let mut callers = Vec::new();
    while callers.len() < WAKINGS_MAX && client.is_silent_for(SLEEP_MAX) {
        let Ok(mut caller) = TcpStream::connect(address) else { return };
        // A server that does not take it has another reason for its silence.
        let _ = caller.write_all(&Handshake::new(1).frame());
        callers.push(caller);
    }
}
