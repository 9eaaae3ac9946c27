//! The children of one node, sorted by name. They stay in the bytes of their reply, so that a million names
//! take little more memory than on the wire. A longer list than the client can hold is read in pages.

use crate::{blocking::Client, error::ClientError, keeper, long_reply::name_at, session::Response};
use std::borrow::Cow;
use zkfast_wire::{
    Decoder, ErrorCode, Stat, jute,
    keeper::{KeeperReply, KeeperRequest},
};

/// A child's name, and its stat if its parent's list had that.
pub(crate) type Child = (String, Option<Stat>);

/// One page of children, which are taken in order.
#[derive(Debug, Default)]
pub(crate) struct ChildList {
    /// The names as on the wire: each follows its length.
    encoded: Vec<u8>,
    /// The offsets of the names, in sorted order.
    starts: Vec<u32>,
    /// How many children have been taken.
    taken: usize,
    /// The children's stats in the order of `starts`. Empty if the reply had none.
    stats: Vec<Stat>,
    /// The last name, if this is a page and more names follow it.
    continues_after: Option<Vec<u8>>,
}

impl ChildList {
    /// Decodes the reply to getChildren2. Also returns the parent's stat.
    pub(crate) fn of_reply(response: Response) -> Result<(Self, Stat), ClientError> {
        if !response.code.is_ok() {
            return Err(ClientError::Refused(response.code));
        }
        let mut decoder = Decoder::new(&response.body);
        let count = decoder.count(size_of::<i32>(), "the children")?.unwrap_or(0);
        let mut starts = Vec::with_capacity(count);
        for _ in 0..count {
            // A reply is far shorter than 4 GiB.
            starts.push(decoder.offset() as u32);
            decoder.text("the name of a child")?;
        }
        let stat = Stat::decode(&mut decoder)?;
        // `long_reply.rs` appends one byte to a page that more names follow.
        let has_more_pages = !decoder.rest().is_empty();
        let encoded = response.body;
        starts.sort_unstable_by(|one, other| name_at(&encoded, *one).cmp(name_at(&encoded, *other)));
        let continues_after =
            starts.last().filter(|_| has_more_pages).map(|last| name_at(&encoded, *last).to_vec());
        Ok((Self { encoded, starts, taken: 0, stats: Vec::new(), continues_after }, stat))
    }

    /// Decodes the reply to [`keeper::list_with_stats`]. `None` if the server refused the request.
    pub(crate) fn with_stats(response: &Response) -> Option<(Self, Stat)> {
        let body = &mut Decoder::new(response.code.is_ok().then_some(&response.body)?);
        let reply = KeeperRequest::Alone(keeper::list_with_stats("")).decode_reply(body).ok()?.pop()?;
        let Ok(KeeperReply::Listing { names, stat, stats, .. }) = reply else { return None };
        let mut listed = (names.len() == stats.len()).then(|| Vec::from_iter(names.iter().zip(stats)))?;
        listed.sort_unstable_by_key(|(name, _)| *name);
        let mut children = Self::default();
        for (name, stat) in listed {
            children.starts.push(children.encoded.len() as u32);
            jute::put_text(&mut children.encoded, name);
            children.stats.push(stat);
        }
        Some((children, stat))
    }

    /// Whether all children have been taken, also those of later pages.
    pub(crate) fn is_empty(&self) -> bool {
        self.taken == self.starts.len() && self.continues_after.is_none()
    }

    /// Once this page is used up, replaces it by the next page of `parent`. An error ends the list.
    pub(crate) fn refill(&mut self, client: &mut Client, parent: &str) -> Result<(), ClientError> {
        let Some(after) = self.continues_after.take_if(|_| self.taken == self.starts.len()) else {
            return Ok(());
        };
        *self = Self::default();
        let pending = client.submit_page(parent, false, Some(&after));
        let response = client.wait(pending)?;
        if response.code != ErrorCode::NO_NODE {
            *self = Self::of_reply(response)?.0;
        }
        Ok(())
    }

    /// The names of `parent` that follow this page.
    pub(crate) fn later_names(&self, parent: &str) -> ChildNames {
        let list = Self { continues_after: self.continues_after.clone(), ..Self::default() };
        ChildNames { parent: parent.to_owned(), list }
    }

    /// The name at `index` on this page, whether it is taken or not.
    pub(crate) fn name(&self, index: usize) -> Option<Cow<'_, str>> {
        let start = self.starts.get(index)?;
        Some(String::from_utf8_lossy(name_at(&self.encoded, *start)))
    }

    pub(crate) fn take_next(&mut self) -> Option<Child> {
        let name = self.name(self.taken)?.into_owned();
        let stat = self.stats.get(self.taken).copied();
        self.taken += 1;
        Some((name, stat))
    }
}

/// The names of a node's children in sorted order, in [bounded memory](Client::set_page_bytes). Each page is
/// as it was when it was read.
#[derive(Debug, Default)]
pub struct ChildNames {
    parent: String,
    list: ChildList,
}

impl ChildNames {
    /// Reads the first page, and the stat of `parent`. Fails as [`Client::children`] does.
    pub fn read(client: &mut Client, parent: &str, watch: bool) -> Result<(Self, Stat), ClientError> {
        let pending = client.submit_page(parent, watch, None);
        let (list, stat) = ChildList::of_reply(client.wait(pending)?)?;
        Ok((Self { parent: parent.to_owned(), list }, stat))
    }

    /// The node whose children these are.
    pub fn parent(&self) -> &str {
        &self.parent
    }

    /// The next name; `None` after the last. Fails if the next page cannot be read.
    pub fn next(&mut self, client: &mut Client) -> Result<Option<String>, ClientError> {
        self.list.refill(client, &self.parent)?;
        Ok(self.list.take_next().map(|(name, _)| name))
    }
}
