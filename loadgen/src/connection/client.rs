//! A blocking client for what happens before and after a run: probing a server, laying out nodes, reading its facts.

use crate::{
    connection::hosts::Host,
    workload::operation::{Mode, put_create, put_delete, put_read},
};
use anyhow::{anyhow, bail};
use std::{collections::VecDeque, io, net::TcpStream, time::Duration};
use zkfast_client::{ClientError, ConnectionError, PendingReply, SessionOptions, four_letter_command_over};
use zkfast_wire::{ErrorCode, OpCode, RequestHeader, Stat, frame, handshake::ConnectResponse, jute::Decoder};

/// Largest request that a server takes unless it was told otherwise: jute.maxbuffer.
pub(crate) const REQUEST_BYTES_USUAL: usize = 0xF_FFFF;
/// How long a server may take to answer a request before it counts as dead.
const TIMEOUT: Duration = Duration::from_secs(20);
/// How long it may take to accept and to answer the handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The same for a four-letter command: its answer is worth a line in a report, not a wait.
const WORD_TIMEOUT: Duration = Duration::from_secs(2);
/// What to write instead of a port that is not one for clients.
const RIGHT_PORT: &str = "give the client port without TLS with --hosts host:port (clientPort in zoo.cfg, usually 2181), or the \
     secure one with --tls";

/// A session that does one thing after the other (or several in one go, see [`Client::pipeline`]).
#[derive(Debug)]
pub struct Client {
    session: zkfast_client::Client,
    name: String,
    /// Size of the largest request so far in bytes.
    largest: usize,
    /// What the server negotiated.
    pub(crate) welcome: ConnectResponse,
}

impl Client {
    /// Connects and opens a session.
    ///
    /// # Errors
    /// That say what to do where nobody listens, nobody answers, or somebody answers who is not a ZooKeeper server.
    pub fn connect(host: &Host, timeout_ms: i32) -> anyhow::Result<Self> {
        Self::connect_within(host, timeout_ms, HANDSHAKE_TIMEOUT)
    }

    /// The same for a server that is being started, which may accept and never answer: waits for each step of the
    /// handshake no longer than `timeout`.
    ///
    /// # Errors
    /// As [`Client::connect`].
    pub fn connect_within(host: &Host, timeout_ms: i32, timeout: Duration) -> anyhow::Result<Self> {
        let name = &host.name;
        let stream =
            TcpStream::connect_timeout(&host.address, timeout).map_err(|error| match error.kind() {
                io::ErrorKind::ConnectionRefused => anyhow!(
                    "nothing listens on {name}; start the server, or name another with --hosts host:port"
                ),
                _ => {
                    anyhow!("cannot reach {name}: {error}; check the address and that no firewall is between")
                }
            })?;
        stream.set_nodelay(true)?;
        let options = host.access.client_options(SessionOptions {
            timeout_ms,
            connect_timeout: timeout,
            reply_timeout: Some(TIMEOUT),
            ..SessionOptions::default()
        });
        let is_secure = options.tls.is_some();
        let session = zkfast_client::Client::over(stream, name, options)
            .map_err(|error| no_session(name, is_secure, error))?;
        Ok(Self { welcome: *session.granted(), session, name: name.clone(), largest: 0 })
    }

    /// The newest zxid in the server's replies.
    pub(crate) fn last_zxid(&self) -> zkfast_wire::Zxid {
        self.session.last_zxid()
    }

    /// Sends one request and waits for its reply.
    ///
    /// # Errors
    /// If the connection is lost, or closed for lack of a login; another error code of the server is not an error here.
    pub fn call(
        &mut self,
        op: OpCode,
        body: impl FnOnce(&mut Vec<u8>),
    ) -> anyhow::Result<(ErrorCode, Vec<u8>)> {
        let pending = self.submit(op, body);
        let (code, body) = self.wait(op, pending)?;
        if code == ErrorCode::SESSION_CLOSED_REQUIRE_AUTH && op != OpCode::Sasl {
            bail!("{} serves only authenticated clients; log in with --jaas, or show --tls-cert", self.name);
        }
        Ok((code, body))
    }

    /// Sends `count` requests, at most 1,000 ahead of their replies, and hands each reply to `each`.
    ///
    /// # Errors
    /// If the connection is lost.
    pub fn pipeline(
        &mut self,
        count: u64,
        op: OpCode,
        mut body: impl FnMut(u64, &mut Vec<u8>),
        mut each: impl FnMut(u64, ErrorCode, &[u8]),
    ) -> anyhow::Result<()> {
        const BATCH: u64 = 500;
        let (mut in_flight, mut sent) = (VecDeque::new(), 0);
        for index in 0..count {
            while index % BATCH == 0 && sent < count.min(index + 2 * BATCH) {
                in_flight.push_back(self.submit(op, |out| body(sent, out)));
                sent += 1;
            }
            let (code, body) = self.wait(op, in_flight.pop_front().expect("sent before it is awaited"))?;
            each(index, code, &body);
        }
        Ok(())
    }

    /// Creates a persistent node; one that exists already is fine.
    ///
    /// # Errors
    /// If the server refuses for another reason.
    pub fn ensure_node(&mut self, path: &str) -> anyhow::Result<()> {
        let (code, _) = self.call(OpCode::Create, |out| {
            put_create(out, |out| out.extend_from_slice(path.as_bytes()), b"", Mode::Persistent)
        })?;
        match code {
            ErrorCode::OK | ErrorCode::NODE_EXISTS => Ok(()),
            code => bail!("the server refuses to create {path}: {code}"),
        }
    }

    /// Names of the children; `None` if the node does not exist.
    ///
    /// # Errors
    /// If the connection is lost or the reply does not decode.
    pub fn children(&mut self, path: &str) -> anyhow::Result<Option<Vec<String>>> {
        let (code, body) = self.call(OpCode::GetChildren, |out| {
            put_read(out, |out| out.extend_from_slice(path.as_bytes()), false);
        })?;
        match code {
            ErrorCode::OK => {
                let names = Decoder::new(&body).texts("GetChildrenResponse.children")?;
                Ok(Some(names.into_iter().map(|name| name.into_owned()).collect()))
            }
            ErrorCode::NO_NODE => Ok(None),
            code => bail!("cannot list {path}: {code}"),
        }
    }

    /// Data and stat of a node; `None` if it does not exist.
    ///
    /// # Errors
    /// If the connection is lost or the reply does not decode.
    pub fn get(&mut self, path: &str) -> anyhow::Result<Option<(Vec<u8>, Stat)>> {
        let (code, body) = self.call(OpCode::GetData, |out| {
            put_read(out, |out| out.extend_from_slice(path.as_bytes()), false);
        })?;
        match code {
            ErrorCode::OK => {
                let mut decoder = Decoder::new(&body);
                let data = decoder.buffer("GetDataResponse.data")?.unwrap_or_default().to_vec();
                Ok(Some((data, Stat::decode(&mut decoder)?)))
            }
            ErrorCode::NO_NODE => Ok(None),
            code => bail!("cannot read {path}: {code}"),
        }
    }

    /// Deletes a node and all beneath it, deepest first. Returns how many went.
    ///
    /// # Errors
    /// If the connection is lost or a node cannot be deleted.
    pub fn delete_tree(&mut self, root: &str) -> anyhow::Result<u64> {
        let mut found: Vec<String> = vec![root.to_owned()];
        let mut level = 0..1;
        while !level.is_empty() {
            let (mut below, mut broken) = (Vec::new(), None);
            self.pipeline(
                level.len() as u64,
                OpCode::GetChildren,
                |index, out| {
                    let path = &found[level.start + index as usize];
                    put_read(out, |out| out.extend_from_slice(path.as_bytes()), false);
                },
                |index, code, body| match (code, Decoder::new(body).texts("GetChildrenResponse.children")) {
                    (ErrorCode::OK, Ok(names)) => {
                        let parent = &found[level.start + index as usize];
                        below.extend(names.iter().map(|name| format!("{parent}/{name}")));
                    }
                    (ErrorCode::OK, Err(error)) => broken = Some(error),
                    // Gone meanwhile, such as an ephemeral: nothing to delete.
                    _ => {}
                },
            )?;
            if let Some(error) = broken {
                return Err(error.into());
            }
            level = found.len()..found.len() + below.len();
            found.append(&mut below);
        }
        found.reverse();
        let mut refused = None;
        let mut gone = 0;
        let paths = &found;
        self.pipeline(
            found.len() as u64,
            OpCode::Delete,
            |index, out| put_delete(out, |out| out.extend_from_slice(paths[index as usize].as_bytes())),
            |index, code, _| match code {
                ErrorCode::OK => gone += 1,
                ErrorCode::NO_NODE => {}
                code => refused = Some((index, code)),
            },
        )?;
        match refused {
            Some((index, code)) => bail!("cannot delete {}: {code}", found[index as usize]),
            None => Ok(gone),
        }
    }

    /// Ends the session, so that the server need not expire it.
    pub fn close(mut self) {
        self.session.close();
    }

    fn submit(&mut self, op: OpCode, body: impl FnOnce(&mut Vec<u8>)) -> PendingReply {
        self.session.submit_raw(op, |out| {
            let before = out.len();
            body(out);
            self.largest =
                self.largest.max(frame::LENGTH_BYTES + RequestHeader::ENCODED_BYTES + out.len() - before);
        })
    }

    fn wait(&mut self, op: OpCode, pending: PendingReply) -> anyhow::Result<(ErrorCode, Vec<u8>)> {
        let reply = self.session.wait(pending).map_err(|error| self.explain(op, &error))?;
        Ok((reply.code, reply.body))
    }

    /// Which server it was, and what was asked of it.
    fn explain(&self, op: OpCode, error: &ClientError) -> anyhow::Error {
        let name = &self.name;
        let lost = match error {
            ClientError::Connection(ConnectionError::Timeout { .. }) => {
                return anyhow!(
                    "{name} did not answer a request ({op:?}) within {TIMEOUT:?}: it hangs or is overloaded"
                );
            }
            ClientError::Connection(ConnectionError::Protocol(reason)) => {
                return anyhow!("{name} answered a request ({op:?}) with what is no answer: {reason}");
            }
            ClientError::Connection(ConnectionError::Closed) => {
                format!("{name} closed the connection instead of answering a request ({op:?})")
            }
            _ => format!("the connection to {name} was lost with a request ({op:?}) in flight: {error}"),
        };
        if self.largest > REQUEST_BYTES_USUAL {
            let bytes = self.largest;
            return anyhow!("{lost}; a request was {bytes} bytes long, {}", too_large());
        }
        anyhow!(lost)
    }
}

/// What a failed handshake means, and what to do.
fn no_session(name: &str, is_secure: bool, error: ConnectionError) -> anyhow::Error {
    match error {
        ConnectionError::SessionExpired => anyhow!("{name} refused to open a session"),
        ConnectionError::AuthFailed(reason) => anyhow!("cannot log in to {name} with --jaas: {reason}"),
        ConnectionError::Io(..) | ConnectionError::Closed | ConnectionError::Timeout { .. } if is_secure => {
            anyhow!(
                "no session over TLS with {name}: {error}; check that this is its secure port, that --tls-ca and \
             --tls-name fit its certificate, and that it trusts that of --tls-cert"
            )
        }
        ConnectionError::Closed | ConnectionError::Io(io::ErrorKind::ConnectionReset, _) => anyhow!(
            "{name} closed the connection during the handshake: it does not serve yet (no quorum), \
             its maxClientCnxns is reached, or it is not a ZooKeeper server; {RIGHT_PORT}"
        ),
        ConnectionError::Timeout { waited, partial_bytes } => anyhow!(
            "{name} accepted the connection and sent {} in answer to the ZooKeeper handshake within \
             {waited:?}: the server hangs, or it is not a ZooKeeper server; {RIGHT_PORT}",
            match partial_bytes {
                0 => "not one byte".to_owned(),
                1 => "1 byte".to_owned(),
                bytes => format!("no more than {bytes} bytes"),
            }
        ),
        _ => anyhow!("{name} does not speak the ZooKeeper protocol; {RIGHT_PORT}: {error}"),
    }
}

/// What to say of requests above [`REQUEST_BYTES_USUAL`].
pub(crate) fn too_large() -> &'static str {
    "and a server refuses those above its jute.maxbuffer, which is 1 MiB unless it was raised: raise it there, or use \
     smaller values (--value, --multi-parts)"
}

/// Sends a four-letter command and returns the answer, empty if the server says nothing.
///
/// # Errors
/// If the server cannot be reached.
pub fn four_letter_word(host: &Host, word: &str) -> anyhow::Result<String> {
    let socket = TcpStream::connect_timeout(&host.address, WORD_TIMEOUT)?;
    Ok(four_letter_command_over(socket, host.access.tls()?, word, WORD_TIMEOUT, 4 << 20).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{
        io::{Read, Write},
        net::TcpListener,
        thread,
    };
    use zkfast_wire::SessionId;

    /// Danger: `unexpected end of file`, and nobody knows of what.
    #[test]
    fn connection_loss_error_names_server_and_request() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let server = thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let mut chunk = [0; 1024];
            let _ = stream.read(&mut chunk).unwrap();
            let mut out = Vec::new();
            let welcome = ConnectResponse {
                timeout_ms: 9_000,
                session: SessionId(1),
                ..ConnectResponse::refused(None)
            };
            frame::write(&mut out, |out| welcome.encode(out));
            stream.write_all(&out).unwrap();
            let _ = stream.read(&mut chunk).unwrap();
        });
        let host = Host { name: address.to_string(), address, access: Default::default() };
        let mut client = Client::connect(&host, 9_000).unwrap();
        let words = format!("{:#}", client.get("/a").unwrap_err());
        assert!(words.contains(&host.name) && words.contains("GetData"), "{words}");
        assert!(!words.contains("jute.maxbuffer"), "{words}");
        client.largest = REQUEST_BYTES_USUAL + 1;
        let words = client.explain(OpCode::SetData, &ClientError::Connection(ConnectionError::Closed));
        assert!(words.to_string().contains("jute.maxbuffer"), "{words}");
        server.join().unwrap();
    }
}
