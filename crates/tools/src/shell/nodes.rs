//! The shell's commands on single nodes: `create`, `delete`, `get`, `set`, `ls`, `stat` and others.

use super::{
    acl,
    error::{AtPath, CommandError, CommandResult, keeper_message},
    json::JsonLine,
    output::hex_dump,
    queued::QueuedOperation,
    state::Shell,
    subtree,
    syntax::{Invocation, refuse_unless_zk_cli},
};
use crate::{inherited_acl, text::json::compact};
use base64::{
    Engine, alphabet,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};
use std::{
    fs::File,
    io::{self, Read},
};
use zkfast_client::{ChildNames, ClientError, CreateMode};
use zkfast_wire::{Acl, ErrorCode};

/// The longest time to live, which has 40 bits in a node's `ephemeralOwner` (`EphemeralType`).
const TTL_MS_MAX: i64 = (1 << 40) - 1;

/// The largest file of data: many times the largest value that a server takes by default.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// As lenient as Java's decoder.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);

fn create_mode(invocation: &Invocation) -> Result<CreateMode, CommandError> {
    let [ephemeral, sequential, container] = ["e", "s", "c"].map(|name| invocation.has(name));
    let invalid = |message: &str| Err(CommandError::invalid(message));
    if container && (ephemeral || sequential) {
        return invalid("-c cannot be combined with -s or -e. Containers cannot be ephemeral or sequential.");
    }
    Ok(match (invocation.number("t", "a long")?, sequential) {
        (Some(_), _) if ephemeral => return invalid("TTLs cannot be used with Ephemeral znodes"),
        (Some(_), _) if container => return invalid("TTLs cannot be used with Container znodes"),
        (Some(ttl_ms @ 1..=TTL_MS_MAX), false) => CreateMode::Ttl(ttl_ms),
        (Some(ttl_ms @ 1..=TTL_MS_MAX), true) => CreateMode::TtlSequential(ttl_ms),
        (Some(_), _) => {
            return invalid(&format!("ttl must be positive and cannot be larger than: {TTL_MS_MAX}"));
        }
        (None, _) if container => CreateMode::Container,
        (None, false) if ephemeral => CreateMode::Ephemeral,
        (None, true) if ephemeral => CreateMode::EphemeralSequential,
        (None, false) => CreateMode::Persistent,
        (None, true) => CreateMode::PersistentSequential,
    })
}

/// The contents of `-file`, or else the second operand.
fn data(shell: &Shell, invocation: &Invocation) -> Result<Option<Vec<u8>>, CommandError> {
    let Some(name) = invocation.value("file") else { return Ok(invocation.operand(1).map(Vec::from)) };
    if invocation.operands.is_empty() {
        return Err(CommandError::Usage);
    }
    shell.require_unused_stdin(name)?;
    let mut data = Vec::new();
    let read = match name {
        "-" => io::stdin().take(FILE_BYTES_MAX + 1).read_to_end(&mut data),
        _ => File::open(name).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut data)),
    };
    if read.map_err(|error| CommandError::unreadable(name, &error))? as u64 > FILE_BYTES_MAX {
        return Err(CommandError::invalid(format!("The data exceeds {} MiB.", FILE_BYTES_MAX >> 20)));
    }
    Ok(Some(data))
}

pub(super) fn create(shell: &mut Shell, invocation: &Invocation) -> CommandResult {
    let (path, mode, data) = (invocation.path(), create_mode(invocation)?, data(shell, invocation)?);
    let acl = invocation.operand(if invocation.has("file") { 1 } else { 2 });
    let acl = acl.map_or(Ok(vec![Acl::OPEN]), acl::parse)?;
    if let Some(transaction) = &mut shell.transaction {
        if invocation.has("p") {
            return Err(CommandError::invalid("'create -p' cannot be part of a transaction."));
        }
        let acl = acl.into_iter().map(Acl::into_owned).collect();
        return transaction.push(path, QueuedOperation::Create { data, acl, mode });
    }
    let mut created = shell.client().create(path, data.as_deref(), &acl, mode);
    if invocation.has("p") && created == Err(ClientError::Refused(ErrorCode::NO_NODE)) {
        // The name of a sequential node may be empty.
        let parent = path.rsplit_once('/').map(|(parent, _)| parent).filter(|parent| !parent.is_empty());
        inherited_acl::create(&mut shell.client(), parent.unwrap_or("/"), None)?;
        created = shell.client().create(path, data.as_deref(), &acl, mode);
    }
    match created.as_ref().err().and_then(ClientError::code) {
        Some(code @ ErrorCode::INVALID_ACL) => shell.output.note(&keeper_message(code, path)),
        Some(ErrorCode::EPHEMERAL_ON_LOCAL_SESSION) => {
            shell.output.note("Unable to create ephemeral node on a local session");
        }
        _ => {}
    }
    report_created(shell, &created.at(path)?, mode)
}

pub(super) fn report_created(shell: &mut Shell, created: &str, mode: CreateMode) -> CommandResult {
    shell.session.has_created_ephemerals |=
        matches!(mode, CreateMode::Ephemeral | CreateMode::EphemeralSequential);
    shell.output.text_note(&format!("Created {created}"));
    shell.output.json(&JsonLine::Path { path: created })
}

pub(super) fn delete(shell: &mut Shell, invocation: &Invocation) -> CommandResult {
    let (path, mut version) = (invocation.path(), invocation.version()?);
    if let Some(second) = invocation.operand(1) {
        let positional = second.parse().ok().filter(|_| !invocation.has("v"));
        refuse_unless_zk_cli(positional.is_none(), || CommandError::TooManyOperands)?;
        shell.output.note(
            "'delete path [version]' has been deprecated. Please use 'delete [-v version] path' instead.",
        );
        // Obey this version. zkCli ignores it, and may delete a node that the caller meant to protect.
        version = positional.unwrap_or(version);
    }
    if let Some(transaction) = &mut shell.transaction {
        return transaction.push(path, QueuedOperation::Delete { version });
    }
    shell.client().delete(path, version).at(path)
}

/// `-w`, or the second operand that meant the same before ZooKeeper 3.5.
fn wants_watch(
    shell: &mut Shell,
    invocation: &Invocation,
    name: &str,
    options: &str,
) -> Result<bool, CommandError> {
    let second = invocation.operand(1);
    if let Some(word) = second {
        refuse_unless_zk_cli(!matches!(word, "true" | "watch"), || CommandError::TooManyOperands)?;
        let advice =
            format!("'{name} path [watch]' has been deprecated. Please use '{name} {options} path' instead.");
        shell.output.note(&advice);
    }
    Ok(second.is_some() || invocation.has("w"))
}

pub(super) fn get(shell: &mut Shell, invocation: &Invocation) -> CommandResult {
    let (path, watch) = (invocation.path(), wants_watch(shell, invocation, "get", "[-s] [-w]")?);
    invocation.refuse_two_of(&["b", "x"])?;
    let is_raw = invocation.has("raw");
    if is_raw && ["s", "b", "x"].iter().any(|name| invocation.has(name)) {
        return Err(CommandError::invalid("-raw cannot be combined with -s, -b or -x."));
    }
    if path.starts_with("/keeper/") {
        // The server would otherwise take this shell for ClickHouse, and send it Keeper's error codes.
        shell.client().enable_keeper_operations();
    }
    let (data, stat) = shell.client().get(path, watch).at(path)?;
    if is_raw {
        return shell.output.raw(&data.unwrap_or_default());
    }
    let bytes = data.as_deref().unwrap_or(b"null");
    let text = match (invocation.has("x"), invocation.has("b")) {
        (true, _) => hex_dump(bytes).into(),
        (false, true) => BASE64.encode(bytes).into(),
        (false, false) => String::from_utf8_lossy(bytes),
    };
    let json = match data.as_deref().map(str::from_utf8) {
        None => JsonLine::Data { path, data: None, stat: (&stat).into() },
        Some(Ok(data)) if !invocation.has("b") => {
            JsonLine::Data { path, data: Some(data), stat: (&stat).into() }
        }
        Some(_) => JsonLine::Base64Data { path, data_base64: BASE64.encode(bytes), stat: (&stat).into() },
    };
    shell.output.result(&text, &json)?;
    shell.output.stat(&stat, invocation.has("s"))
}

pub(super) fn set(shell: &mut Shell, invocation: &Invocation) -> CommandResult {
    let (path, version, prints_stat) = (invocation.path(), invocation.version()?, invocation.has("s"));
    let mut data = data(shell, invocation)?.unwrap_or_default();
    if invocation.has("b") {
        // base64(1) wraps its lines.
        data.retain(|byte| !matches!(byte, b'\r' | b'\n'));
        data = BASE64
            .decode(data)
            .map_err(|error| CommandError::invalid(format!("The data is not base64: {error}")))?;
    }
    if let Some(transaction) = &mut shell.transaction {
        return transaction.push(path, QueuedOperation::Set { data, version, prints_stat });
    }
    let stat = shell.client().set(path, Some(&data), version).at(path)?;
    shell.output.node_stat(path, &stat, prints_stat)
}

pub(super) fn ls(shell: &mut Shell, invocation: &Invocation) -> CommandResult {
    let (path, watch) = (invocation.path(), wants_watch(shell, invocation, "ls", "[-w]")?);
    invocation.refuse_two_of(&["s", "R"])?;
    if invocation.has("R") {
        return subtree::list(shell, path, watch);
    }
    let (mut names, stat) = ChildNames::read(&mut shell.client(), path, watch).at(path)?;
    // The list may not fit into memory. So format the line with an empty list, split it inside the brackets,
    // and stream the names between the two halves.
    let is_json = shell.output.is_json;
    let opening = if is_json { r#""children":["# } else { "[" };
    let empty = match is_json {
        true => compact(&JsonLine::Children { path, children: [], stat: (&stat).into() }),
        false => "[]".to_owned(),
    };
    let (start, end) = empty.split_at(empty.find(opening).map_or(0, |at| at + opening.len()));
    shell.output.partial_line(start)?;
    let mut separator = "";
    while let Some(name) = shell.next_name(&mut names)? {
        shell.output.partial_line(separator)?;
        shell.output.partial_line(&if is_json { compact(&name) } else { name })?;
        separator = if is_json { "," } else { ", " };
    }
    shell.output.line(end)?;
    shell.output.stat(&stat, invocation.has("s"))
}

pub(super) fn stat(shell: &mut Shell, invocation: &Invocation) -> CommandResult {
    let (path, watch) = (invocation.path(), wants_watch(shell, invocation, "stat", "[-w]")?);
    let stat = shell.client().exists(path, watch).at(path)?;
    let stat = stat.ok_or_else(|| CommandError::refused(ErrorCode::NO_NODE, path))?;
    shell.output.node_stat(path, &stat, true)
}

pub(super) fn sync(shell: &mut Shell, invocation: &Invocation) -> CommandResult {
    let path = invocation.path();
    shell.client().sync(path).at(path)?;
    shell.output.result("Sync is OK", &JsonLine::Path { path })
}

pub(super) fn count(shell: &mut Shell, invocation: &Invocation) -> CommandResult {
    let path = invocation.path();
    let count = shell.client().descendant_count(path).at(path)?;
    shell.output.result(&count.to_string(), &JsonLine::Descendants { path, descendants: count })
}

pub(super) fn ephemerals(shell: &mut Shell, invocation: &Invocation) -> CommandResult {
    let paths = shell.client().ephemerals(invocation.path()).at("")?;
    shell.output.result(&format!("[{}]", paths.join(", ")), &JsonLine::Ephemerals { ephemerals: &paths })
}
