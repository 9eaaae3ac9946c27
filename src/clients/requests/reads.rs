//! The operations that a client core answers from its own view and watch table.
//!
//! The ACL check, the data and the stat of a read come from one view. A watch is set at that same view and misses no change,
//! because the view moves only when the lane is drained (W18).

use super::{
    batch::{NAMES_MAX, ReplyBudget, TOO_LARGE, require_within},
    demand, keeper,
};
use crate::clients::{
    AccessRules,
    connection::{Connection, close::Disconnect, output::lists},
    context::CoreContext,
    flow::{bounds, wait::Wait},
    memory::ledger::FREE_WATCH_BYTES,
    replies::ReplyWriter,
    session::auth::user_name,
    watches::{Modes, registry::WatchRegistry},
};
use bytes::BufMut;
use zkfast_config::protection::MultiReadLimits;
use zkfast_tree::{NodeRef, Reader, acl};
use zkfast_wire::{
    Acl, Decoder, ErrorCode, EventKind, Id, OpCode, Perms, ReplyHeader, Request, Stat, Xid, Zxid, jute,
    multi, reply,
    request::{PathWatch, SetWatchesRequest},
    watch::{AddWatchMode, WatcherKind, put_notification},
};

/// The tree as one connection may see it.
pub(crate) struct ClientView<'a, 'i> {
    reader: &'a Reader,
    identities: &'i [Id<'static>],
    access: &'a AccessRules,
}

impl<'a, 'i> ClientView<'a, 'i> {
    fn of(context: &'a CoreContext, reader: &'a Reader, connection: &'i Connection) -> Self {
        Self { reader, identities: &connection.identities, access: &context.config.access }
    }

    pub(crate) fn may(&self, node: &NodeRef<'_>, wanted: Perms) -> bool {
        self.access.allows(node.acl(), wanted, self.identities)
    }

    /// The node at `path`, if it exists and the connection has any of `wanted` on it.
    #[inline(always)]
    pub(crate) fn node(&self, path: &str, wanted: Perms) -> Result<NodeRef<'a>, ErrorCode> {
        let node = self.reader.node(path).ok_or(ErrorCode::NO_NODE)?;
        if self.may(&node, wanted) { Ok(node) } else { Err(ErrorCode::NO_AUTH) }
    }
}

/// The fast path for a successful getData without a watch. Returns `None` in all other cases. A path that
/// matches a node is valid UTF-8, so decoding is skipped, which saves 10 % of the time.
#[inline]
pub(crate) fn serve_plain_get(
    context: &CoreContext,
    reader: &Reader,
    replies: &mut ReplyWriter,
    connection: &mut Connection,
    xid: Xid,
    body: &[u8],
) -> Option<Result<(), Wait>> {
    let path = jute::leading_buffer(body).filter(|path| body[size_of::<i32>() + path.len()..] == [0]);
    let path = path.filter(|path| *path != keeper::FLAGS_PATH.as_bytes());
    let node = reader.node_named(path?)?;
    if !context.config.access.allows(node.acl(), Perms::READ, &connection.identities) {
        return None;
    }
    let header = ReplyHeader { xid, zxid: reader.view(), err: ErrorCode::OK };
    Some(replies.write_data(&context.memory, connection, header, &node))
}

/// The parts of a client core that a read or a watch operation uses.
pub(crate) struct LocalReads<'a> {
    pub(crate) context: &'a CoreContext,
    pub(crate) reader: &'a mut Reader,
    pub(crate) watches: &'a mut WatchRegistry,
    pub(crate) replies: &'a mut ReplyWriter,
}

impl LocalReads<'_> {
    /// Decodes a request and writes its reply. Writes nothing if the request must wait for memory.
    #[inline]
    pub(crate) fn answer(
        &mut self,
        connection: &mut Connection,
        op: OpCode,
        xid: Xid,
        body: &[u8],
    ) -> Result<(), Wait> {
        if matches!(op, OpCode::SetWatches | OpCode::SetWatches2)
            && body.len() >= bounds::large_message_bytes()
        {
            self.reserve(connection, demand::SET_WATCHES_MEMORY_FACTOR * body.len())?;
        }
        match Request::decode(op, &mut Decoder::new(body)) {
            Ok(request) => self.serve(connection, xid, request),
            // C27: a malformed read does not close the connection.
            Err(error) => {
                log::debug!("{}: {op:?} cannot be read: {error}.", connection.name());
                self.reply_code(connection, xid, ErrorCode::MARSHALLING_ERROR);
                Ok(())
            }
        }
    }

    #[inline]
    fn ok_header(&self, xid: Xid) -> ReplyHeader {
        ReplyHeader { xid, zxid: self.reader.view(), err: ErrorCode::OK }
    }

    #[inline]
    pub(super) fn reply_code(&mut self, connection: &mut Connection, xid: Xid, code: ErrorCode) {
        self.replies.reply_code(connection, self.reader.view(), xid, code);
    }

    fn reserve(&self, connection: &mut Connection, bytes: usize) -> Result<(), Wait> {
        self.context.memory.reserve_reply(connection, self.context.memory.reply_charge(bytes))
    }

    fn serve(&mut self, connection: &mut Connection, xid: Xid, request: Request<'_>) -> Result<(), Wait> {
        match request {
            Request::GetData(PathWatch { path, watch: true })
            | Request::GetChildren(PathWatch { path, watch: true })
            | Request::GetChildren2(PathWatch { path, watch: true })
                if !self.watches.allows(connection.id, &path) && self.finds_readable(connection, &path) =>
            {
                self.refuse_watch(connection, xid);
            }
            Request::Exists(PathWatch { path, watch: true })
                if !self.watches.allows(connection.id, &path) && self.may_read(connection, &path) =>
            {
                self.refuse_watch(connection, xid);
            }
            Request::AddWatch(path, _) if !self.watches.allows(connection.id, &path) => {
                self.refuse_watch(connection, xid);
            }
            Request::GetData(PathWatch { path, watch }) => {
                match ClientView::of(self.context, self.reader, connection).node(&path, Perms::READ) {
                    Ok(node) => {
                        let header = self.ok_header(xid);
                        self.replies.write_data(&self.context.memory, connection, header, &node)?;
                        if watch {
                            self.add_watch(connection, &path, Modes::DATA);
                        }
                    }
                    Err(code) => self.reply_code(connection, xid, code),
                }
            }
            Request::Exists(PathWatch { path, watch }) => {
                let view = ClientView::of(self.context, self.reader, connection);
                let stat = match path.contains('\0') {
                    true => Err(ErrorCode::BAD_ARGUMENTS),
                    false => view.node(&path, Perms::READ).map(|node| node.stat()),
                };
                match &stat {
                    Ok(stat) => self.replies.write(connection, self.ok_header(xid), |out| stat.encode(out)),
                    Err(code) => self.reply_code(connection, xid, *code),
                }
                // W5: an absent node is watched too.
                if watch && matches!(stat, Ok(_) | Err(ErrorCode::NO_NODE)) {
                    self.add_watch(connection, &path, Modes::DATA);
                }
            }
            Request::GetChildren(request) => self.list(connection, xid, &request, false)?,
            Request::GetChildren2(request) => self.list(connection, xid, &request, true)?,
            Request::GetAcl(path) => self.get_acl(connection, xid, &path)?,
            Request::GetAllChildrenNumber(path) => self.count(connection, xid, &path),
            Request::MultiRead(parts) => {
                let limits = self.context.config.multi_read;
                self.read_batch(connection, xid, |view, budget, out| {
                    put_parts(view, limits, budget, out, &parts)
                })?;
            }
            // C20: the reply has the xid of a ping, whatever the request's xid was.
            Request::Ping => self.reply_code(connection, Xid::PING, ErrorCode::OK),
            Request::AddWatch(path, mode) => match AddWatchMode::from_i32(mode) {
                Some(mode) => {
                    let modes = match mode {
                        AddWatchMode::Persistent => Modes::PERSISTENT,
                        AddWatchMode::PersistentRecursive => Modes::RECURSIVE,
                    };
                    self.add_watch(connection, &path, modes);
                    // G7: Apache replies with an ErrorResponse, which has 4 bytes.
                    self.replies.write(connection, self.ok_header(xid), |out| out.put_i32(0));
                }
                None => self.reply_code(connection, xid, ErrorCode::MARSHALLING_ERROR),
            },
            Request::CheckWatches(path, kind) => {
                let code = match WatcherKind::from_i32(kind).map(Modes::of_kind) {
                    Some(modes) if self.watches.table().contains(connection.id.slot, &path, modes) => {
                        ErrorCode::OK
                    }
                    Some(_) => ErrorCode::NO_WATCHER,
                    None => ErrorCode::MARSHALLING_ERROR,
                };
                self.reply_code(connection, xid, code);
            }
            Request::RemoveWatches(path, kind) => {
                let code = match WatcherKind::from_i32(kind).map(Modes::of_kind) {
                    Some(modes) if self.watches.remove(self.reader, connection.id, &path, modes) => {
                        ErrorCode::OK
                    }
                    Some(_) => ErrorCode::NO_WATCHER,
                    None => ErrorCode::MARSHALLING_ERROR,
                };
                self.reply_code(connection, xid, code);
            }
            Request::SetWatches(request) => {
                self.restore_watches(connection, &request);
                let code = if request.is_cut { ErrorCode::MARSHALLING_ERROR } else { ErrorCode::OK };
                self.reply_code(connection, xid, code);
            }
            Request::WhoAmI => {
                let shown = |id: &Id<'static>| Id { scheme: id.scheme.clone(), id: user_name(id).into() };
                let ids = Vec::from_iter(connection.identities.iter().map(shown)).into_iter();
                self.replies.write(connection, self.ok_header(xid), |out| reply::put_client_infos(out, ids));
            }
            Request::Create(..)
            | Request::Delete(..)
            | Request::Check(..)
            | Request::SetData(..)
            | Request::SetAcl(..)
            | Request::Sync(..)
            | Request::Multi(..)
            | Request::Auth(..)
            | Request::Sasl(..)
            | Request::GetEphemerals(..)
            | zkfast_wire::system_write!() => unreachable!("`dispatch` sends these elsewhere"),
        }
        Ok(())
    }

    /// Replies with the output of `body`, which may be much larger than any znode. If `body` fails, replies
    /// with only its error code. Returns the reply's code.
    pub(crate) fn read_batch(
        &mut self,
        connection: &mut Connection,
        xid: Xid,
        body: impl FnOnce(&ClientView<'_, '_>, &mut ReplyBudget<'_>, &mut Vec<u8>) -> Result<(), ErrorCode>,
    ) -> Result<ErrorCode, Wait> {
        let (mut budget, mut out) = (ReplyBudget::new(&self.context.memory, connection), Vec::new());
        let view = ClientView::of(self.context, self.reader, connection);
        // A retry does no work until the memory that the last attempt needed is free.
        let outcome =
            budget.charge(connection.hold.awaited_memory()).and_then(|()| body(&view, &mut budget, &mut out));
        if let Some(bytes) = budget.wanted {
            return Err(self.context.memory.note_waiting(connection, bytes, Wait::ReplyMemory));
        }
        let (err, out) = outcome.map_or_else(|code| (code, Vec::new()), |()| (ErrorCode::OK, out));
        self.replies.write_body(connection, ReplyHeader { xid, zxid: self.reader.view(), err }, out);
        Ok(err)
    }

    /// Answers a getChildren, or with the node's stat a getChildren2.
    fn list(
        &mut self,
        connection: &mut Connection,
        xid: Xid,
        request: &PathWatch<'_>,
        with_stat: bool,
    ) -> Result<(), Wait> {
        let view = ClientView::of(self.context, self.reader, connection);
        let node = match view.node(&request.path, Perms::READ) {
            Ok(node) => node,
            Err(code) => {
                self.reply_code(connection, xid, code);
                return Ok(());
            }
        };
        let header = self.ok_header(xid);
        let stat = with_stat.then(|| node.stat());
        self.replies.write_children(&self.context.memory, connection, header, &node, stat)?;
        self.reader.hold_view(self.replies.list_view());
        if request.watch {
            self.add_watch(connection, &request.path, Modes::CHILD);
        }
        Ok(())
    }

    /// Answers a getACL. Without the permission ADMIN, the secrets of digest entries are masked (OP10).
    fn get_acl(&mut self, connection: &mut Connection, xid: Xid, path: &str) -> Result<(), Wait> {
        self.reserve(connection, self.reader.node(path).map_or(0, demand::acl_bytes))?;
        let view = ClientView::of(self.context, self.reader, connection);
        match view.node(path, Perms::READ.or(Perms::ADMIN)).map(|node| (view.may(&node, Perms::ADMIN), node))
        {
            Ok((is_admin, node)) => self.replies.write(connection, self.ok_header(xid), |out| {
                if is_admin {
                    Acl::encode_list(node.acl(), out);
                } else {
                    jute::put_count(out, node.acl().len());
                    node.acl().iter().for_each(|entry| acl::masked(entry).encode(out));
                }
                node.stat().encode(out);
            }),
            Err(code) => self.reply_code(connection, xid, code),
        }
        Ok(())
    }

    /// Answers a getAllChildrenNumber. It walks the subtree even for the root, because the pipeline's count
    /// is of another view.
    fn count(&mut self, connection: &mut Connection, xid: Xid, path: &str) {
        // T25: Java counts the keys that begin with `path/`; with the empty path that is the root's too.
        let root_count = i32::from(path.is_empty());
        let header = self.ok_header(xid);
        let view = ClientView::of(self.context, self.reader, connection);
        let count = |node| lists::known_count(self.reader, &node).or_else(|| lists::short_count(&node));
        match view.node(path, Perms::READ).map(|node| (count(node), node)) {
            Ok((Some(count), _)) => {
                self.replies.write(connection, header, |out| out.put_i32(root_count + count))
            }
            Ok((None, node)) => {
                self.replies.write_long_count(connection, header, &node, root_count);
                self.reader.hold_view(self.replies.list_view());
            }
            Err(code) => self.reply_code(connection, xid, code),
        }
    }

    fn finds_readable(&self, connection: &Connection, path: &str) -> bool {
        self.reader.node(path).is_some() && self.may_read(connection, path)
    }

    /// Fails a request that would set a watch beyond `maxSessionWatches`.
    #[cold]
    pub(crate) fn refuse_watch(&mut self, connection: &mut Connection, xid: Xid) {
        let code = self.watches.report_refusal(self.context, connection);
        let code = keeper::code_for(connection, code);
        self.reply_code(connection, xid, code);
    }

    pub(crate) fn add_watch(&mut self, connection: &Connection, path: &str, modes: Modes) {
        self.context.memory.note_new_watch();
        self.watches.add(self.reader, connection.id, path, modes);
    }

    /// W20: sends the events that a reconnecting client missed and may read, before the reply. Restores its other watches.
    ///
    /// | list | node is gone | changed since | else |
    /// |---|---|---|---|
    /// | data | NodeDeleted | NodeDataChanged | watch |
    /// | exist | watch | NodeCreated (it is there) | - |
    /// | child | NodeDeleted | NodeChildrenChanged | watch |
    pub(super) fn restore_watches(&mut self, connection: &mut Connection, request: &SetWatchesRequest<'_>) {
        if connection.is_ending() {
            return;
        }
        let (since, bytes_before) = (request.relative_zxid, self.watches.bytes());
        let missed_event = |changed_at: Option<Zxid>, kind| match changed_at {
            None => Some(EventKind::NodeDeleted),
            Some(zxid) => (zxid > since).then_some(kind),
        };
        for path in &request.data {
            let mzxid = self.reader.node(path).map(|node| node.persisted().mzxid);
            let missed = missed_event(mzxid, EventKind::NodeDataChanged);
            self.notify_or_watch(connection, path, missed, Modes::DATA);
        }
        for path in &request.exist {
            let missed = self.reader.node(path).map(|_| EventKind::NodeCreated);
            self.notify_or_watch(connection, path, missed, Modes::DATA);
        }
        for path in &request.child {
            let pzxid = self.reader.node(path).map(|node| node.persisted().pzxid);
            let missed = missed_event(pzxid, EventKind::NodeChildrenChanged);
            self.notify_or_watch(connection, path, missed, Modes::CHILD);
        }
        for path in &request.persistent {
            self.watches.add(self.reader, connection.id, path, Modes::PERSISTENT);
        }
        for path in &request.persistent_recursive {
            self.watches.add(self.reader, connection.id, path, Modes::RECURSIVE);
        }
        let growth = self.watches.bytes().saturating_sub(bytes_before);
        if !self.context.memory.add_restored(growth)
            && self.watches.table().bytes_of(connection.id.slot) > FREE_WATCH_BYTES
        {
            // Closing the connection with the most watches instead would only make its client restore them in
            // turn, without end.
            let watches = self.watches.table().count_of(connection.id.slot);
            self.replies.disconnect(connection, Disconnect::RestoreMemory { watches });
        }
    }

    fn notify_or_watch(
        &mut self,
        connection: &mut Connection,
        path: &str,
        missed: Option<EventKind>,
        modes: Modes,
    ) {
        if let Some(kind) = missed {
            if self.may_read(connection, path) {
                return self.put_missed(connection, path, kind);
            }
            connection.withheld.get_or_insert_default().insert((path.into(), kind as i32));
        }
        // A withheld change leaves the watch too, so that checkWatches does not reveal the change.
        self.watches.add(self.reader, connection.id, path, modes);
    }

    /// Sends the missed events that a connection may read with its new identities. The C client restores its
    /// watches before it authenticates (W22), and would otherwise wait for ever.
    pub(crate) fn release_withheld(&mut self, connection: &mut Connection) {
        for (path, number) in connection.withheld.take().unwrap_or_default().changes {
            if !self.may_read(connection, &path) {
                connection.withheld.get_or_insert_default().insert((path, number));
                continue;
            }
            let kind = EventKind::from_i32(number).expect("made of one");
            let modes = if kind == EventKind::NodeChildrenChanged { Modes::CHILD } else { Modes::DATA };
            self.watches.remove(self.reader, connection.id, &path, modes);
            self.put_missed(connection, &path, kind);
        }
    }

    /// Whether the connection may read the node at `path`. True if it is absent: `exists` shows that to any
    /// client.
    fn may_read(&self, connection: &Connection, path: &str) -> bool {
        self.reader.node(path).is_none_or(|node| {
            self.context.config.access.allows(node.acl(), Perms::READ, &connection.identities)
        })
    }

    fn put_missed(&mut self, connection: &mut Connection, path: &str, kind: EventKind) {
        // C19: the event has no transaction, so its zxid is -1.
        self.replies.write_missed_event(connection, |out| put_notification(out, Zxid(-1), kind, path));
    }
}

/// The result of one part of a multiRead. Parts fail independently (OP18).
enum PartResult<'a> {
    Data(NodeRef<'a>),
    Children(NodeRef<'a>),
    Error(ErrorCode),
}

impl<'a> PartResult<'a> {
    fn look_up(view: &ClientView<'a, '_>, part: &Request<'_>) -> Self {
        let (Request::GetData(PathWatch { path, .. }) | Request::GetChildren(PathWatch { path, .. })) = part
        else {
            return Self::Error(ErrorCode::MARSHALLING_ERROR);
        };
        match view.node(path, Perms::READ) {
            Ok(node) if matches!(part, Request::GetData(_)) => Self::Data(node),
            Ok(node) => Self::Children(node),
            Err(code) => Self::Error(code),
        }
    }

    /// The size of the result without its framing.
    fn bytes(&self) -> usize {
        match self {
            Self::Data(node) => node.data_bytes() + size_of::<Stat>(),
            Self::Children(node) => lists::exact_bytes(node),
            Self::Error(_) => size_of::<ErrorCode>(),
        }
    }

    /// The size that Apache counts against `multiRead.maxResponseBytes`. It measures names in UTF-16 units.
    fn counted_bytes(&self) -> usize {
        match self {
            Self::Data(node) => node.data_bytes(),
            Self::Children(node) => node.children().map(|name| name.encode_utf16().count() + 4).sum(),
            Self::Error(_) => 0,
        }
    }

    fn put(&self, out: &mut Vec<u8>) {
        match self {
            Self::Data(node) => multi::put_data(out, node.data(), &node.stat()),
            Self::Children(node) => multi::put_children(out, node.children()),
            Self::Error(code) => multi::put_error(out, *code),
        }
    }
}

/// Writes the results of a multiRead (OP18). Fails with MarshallingError (-5), before copying anything, if they exceed
/// the budget: a request of 1 MiB can name 50,000 nodes of 1 MiB each.
fn put_parts(
    view: &ClientView<'_, '_>,
    limits: MultiReadLimits,
    budget: &mut ReplyBudget<'_>,
    out: &mut Vec<u8>,
    parts: &[Request<'_>],
) -> Result<(), ErrorCode> {
    require_within(limits.operations, parts.len())?;
    let results: Vec<_> = parts.iter().map(|part| PartResult::look_up(view, part)).collect();
    let (mut bytes, mut names, mut counted_bytes) = (0, 0, 0);
    for result in &results {
        if limits.bytes.is_some() {
            counted_bytes += result.counted_bytes();
            require_within(limits.bytes, counted_bytes)?;
        }
        if let PartResult::Children(node) = result {
            names += lists::child_count(node);
        }
        if names > NAMES_MAX {
            return Err(TOO_LARGE);
        }
        bytes += result.bytes();
    }
    budget.reserve(bytes)?;
    // 64 bytes cover the header and the lengths of a part.
    out.reserve(bytes + 64 * parts.len());
    results.iter().for_each(|result| result.put(out));
    multi::put_end(out);
    Ok(())
}
