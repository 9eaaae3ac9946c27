//! A blocking client for the work before and after a run: probing a server, and creating, reading and
//! deleting znodes.

use crate::{
    connection::hosts::Host,
    workload::operation::{Mode, literal, put_create, put_read},
};
use anyhow::{anyhow, bail};
use std::{collections::VecDeque, io, net::TcpStream, time::Duration};
use zkfast_client::{
    ClientError, ConnectionError, PendingReply, SessionOptions, SubtreeDeletion, four_letter_command_over,
};
use zkfast_wire::{ErrorCode, OpCode, RequestHeader, SessionId, Stat, frame, jute::Decoder};

/// The default `jute.maxbuffer`: the largest request that a server accepts.
pub(crate) const REQUEST_BYTES_USUAL: usize = 0xF_FFFF;
/// Continues a message about a request above [`REQUEST_BYTES_USUAL`].
pub(crate) const TOO_LARGE: &str = "and a server refuses those above its jute.maxbuffer, which is 1 MiB unless it was raised: raise it there, or use \
     smaller values (--value, --multi-parts)";
/// The deletes in one multi of the clean-up, and its length.
const DELETE_BATCH: usize = 100;
const DELETE_BYTES_MAX: usize = 15 << 10;
/// How long a server may take to answer a request before it counts as dead.
const TIMEOUT: Duration = Duration::from_secs(20);
/// The timeout for the TCP connection and for the handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout of a four-letter command. It is short, because the reply only adds a line to the report.
const WORD_TIMEOUT: Duration = Duration::from_secs(2);
/// The hint for a user who has named a port that is not the client port.
const RIGHT_PORT: &str = "give the client port without TLS with --hosts host:port (clientPort in zoo.cfg, usually 2181), or the \
     secure one with --tls";

/// A session with blocking requests. [`Client::pipeline`] sends many at once.
#[derive(Debug)]
pub struct Client {
    session: zkfast_client::Client,
    name: String,
    largest_request_bytes: usize,
    pub(crate) session_id: SessionId,
}

impl Client {
    /// Connects and opens a session. An error names the likely cause and its fix.
    pub fn connect(host: &Host, timeout_ms: i32) -> anyhow::Result<Self> {
        Self::connect_within(host, timeout_ms, HANDSHAKE_TIMEOUT)
    }

    /// Like [`Client::connect`], with `timeout` for each step of the handshake. A server that is starting may
    /// accept a connection and never reply.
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
            .map_err(|error| explain_failed_handshake(name, is_secure, error))?;
        Ok(Self {
            session_id: session.granted().session,
            session,
            name: name.clone(),
            largest_request_bytes: 0,
        })
    }

    /// The newest zxid in the server's replies.
    pub(crate) fn last_zxid(&self) -> zkfast_wire::Zxid {
        self.session.last_zxid()
    }

    /// Sends one request and returns the code and body of its reply. Fails only if the connection is lost, or
    /// the server requires a login.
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

    /// Sends a request for each item, at most 1,000 ahead of their replies, and passes each reply to `each`.
    pub fn pipeline<T: Copy>(
        &mut self,
        items: impl IntoIterator<Item = T>,
        op: OpCode,
        mut body: impl FnMut(T, &mut Vec<u8>),
        mut each: impl FnMut(T, ErrorCode, &[u8]),
    ) -> anyhow::Result<()> {
        const BATCH: usize = 500;
        let (mut items, mut in_flight) = (items.into_iter().fuse(), VecDeque::new());
        loop {
            if in_flight.len() <= BATCH {
                for item in items.by_ref().take(2 * BATCH - in_flight.len()) {
                    in_flight.push_back((item, self.submit(op, |out| body(item, out))));
                }
            }
            let Some((item, pending)) = in_flight.pop_front() else { return Ok(()) };
            let (code, body) = self.wait(op, pending)?;
            each(item, code, &body);
        }
    }

    /// Creates a persistent node; one that exists already is fine.
    pub fn ensure_node(&mut self, path: &str) -> anyhow::Result<()> {
        let (code, _) =
            self.call(OpCode::Create, |out| put_create(out, literal(path), b"", Mode::Persistent))?;
        match code {
            ErrorCode::OK | ErrorCode::NODE_EXISTS => Ok(()),
            code => bail!("the server refuses to create {path}: {code}"),
        }
    }

    /// Names of the children; `None` if the node does not exist.
    pub fn children(&mut self, path: &str) -> anyhow::Result<Option<Vec<String>>> {
        let (code, body) = self.call(OpCode::GetChildren, |out| put_read(out, literal(path), false))?;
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
    pub fn get(&mut self, path: &str) -> anyhow::Result<Option<(Vec<u8>, Stat)>> {
        let (code, body) = self.call(OpCode::GetData, |out| put_read(out, literal(path), false))?;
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

    /// Deletes a znode and its descendants, if it exists.
    pub fn delete_tree(&mut self, root: &str) -> anyhow::Result<()> {
        let mut deletion = SubtreeDeletion::of_root(root, DELETE_BATCH, DELETE_BYTES_MAX);
        while let Some(step) = deletion.step(&mut self.session) {
            match step.failure {
                None => {}
                Some((path, ClientError::Refused(code))) => bail!("cannot delete {path}: {code}"),
                Some((_, error)) => return Err(self.explain(OpCode::Delete, &error)),
            }
        }
        Ok(())
    }

    /// Ends the session, so that the server need not expire it.
    pub fn close(mut self) {
        self.session.close();
    }

    fn submit(&mut self, op: OpCode, body: impl FnOnce(&mut Vec<u8>)) -> PendingReply {
        self.session.submit_raw(op, |out| {
            let before = out.len();
            body(out);
            self.largest_request_bytes = self
                .largest_request_bytes
                .max(frame::LENGTH_BYTES + RequestHeader::ENCODED_BYTES + out.len() - before);
        })
    }

    fn wait(&mut self, op: OpCode, pending: PendingReply) -> anyhow::Result<(ErrorCode, Vec<u8>)> {
        let reply = self.session.wait(pending).map_err(|error| self.explain(op, &error))?;
        Ok((reply.code, reply.body))
    }

    /// An error that names the server and the failed request.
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
        if self.largest_request_bytes > REQUEST_BYTES_USUAL {
            let bytes = self.largest_request_bytes;
            return anyhow!("{lost}; a request was {bytes} bytes long, {TOO_LARGE}");
        }
        anyhow!(lost)
    }
}

fn explain_failed_handshake(name: &str, is_secure: bool, error: ConnectionError) -> anyhow::Error {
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

/// Sends a four-letter command. The reply is empty if the server sends none.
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
    use zkfast_wire::handshake::ConnectResponse;

    /// Danger: the error is only `unexpected end of file`, without the server or the request.
    #[test]
    fn connection_loss_error_names_server_and_request() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let server = thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let mut chunk = [0; 1024];
            let _ = stream.read(&mut chunk).unwrap();
            let mut out = Vec::new();
            let granted = ConnectResponse {
                timeout_ms: 9_000,
                session: SessionId(1),
                ..ConnectResponse::refused(None)
            };
            frame::write(&mut out, |out| granted.encode(out));
            stream.write_all(&out).unwrap();
            let _ = stream.read(&mut chunk).unwrap();
        });
        let host = Host { name: address.to_string(), address, access: Default::default() };
        let mut client = Client::connect(&host, 9_000).unwrap();
        let words = format!("{:#}", client.get("/a").unwrap_err());
        assert!(words.contains(&host.name) && words.contains("GetData"), "{words}");
        assert!(!words.contains("jute.maxbuffer"), "{words}");
        client.largest_request_bytes = REQUEST_BYTES_USUAL + 1;
        let words = client.explain(OpCode::SetData, &ClientError::Connection(ConnectionError::Closed));
        assert!(words.to_string().contains("jute.maxbuffer"), "{words}");
        server.join().unwrap();
    }
}
