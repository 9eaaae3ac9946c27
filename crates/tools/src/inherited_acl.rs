//! Creates znodes for which the user has given no ACL, such as the parents of `create -p`.
//!
//! Each gets the ACL of its parent. With the open ACL, any client could delete and replace its children,
//! even inside a protected subtree.

use zkfast_client::{Acl, Client, ClientError, CreateMode, ErrorCode, path};
use zkfast_host::text::shell_word;
use zkfast_tree::acl::masked;

pub(crate) enum InheritError {
    /// A request about this path failed.
    Request(ClientError, String),
    /// The session may not read the ACL that it would have to copy. Holds the complete message.
    Hidden(String),
}

/// Creates `node` and its missing ancestors as persistent znodes with `data`. Other clients may create them
/// first. A missing chroot is left for the caller's next request to report.
pub(crate) fn create(client: &mut Client, node: &str, data: Option<&[u8]>) -> Result<(), InheritError> {
    let is_masked = |entry: &Acl<'_>| entry.id.scheme == "digest" && masked(entry) == *entry;
    let mut missing = vec![node];
    while let Some(node) = missing.pop()
        && let Some((parent, _)) = path::split(node)
    {
        let created = match client.acl(parent) {
            Err(ClientError::Refused(ErrorCode::NO_AUTH)) => return Err(hidden(node, parent)),
            Ok((acl, _)) if acl.iter().any(is_masked) => return Err(hidden(node, parent)),
            read => read
                .and_then(|(acl, _)| client.create(node, data, &open_if_empty(acl), CreateMode::Persistent)),
        };
        match created {
            Ok(_) | Err(ClientError::Refused(ErrorCode::NODE_EXISTS)) => {}
            Err(ClientError::Refused(ErrorCode::NO_NODE)) => missing.extend([node, parent]),
            Err(error) => return Err(InheritError::Request(error, node.to_owned())),
        }
    }
    Ok(())
}

fn hidden(node: &str, parent: &str) -> InheritError {
    InheritError::Hidden(format!(
        "{node} would inherit the ACL of {parent}, but this session may not read that ACL or its password \
         hashes. Log in with the ADMIN permission on {parent}. Or create the znode for your own login \
         first, in 'zkfast cli': create {} '' auth::cdrwa",
        shell_word(node)
    ))
}

/// ClickHouse Keeper stores the open ACL as an empty list, which other servers refuse in a request.
pub(crate) fn open_if_empty(acl: Vec<Acl<'static>>) -> Vec<Acl<'static>> {
    if acl.is_empty() { vec![Acl::OPEN] } else { acl }
}
