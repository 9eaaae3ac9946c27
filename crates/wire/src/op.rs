//! Operation codes (rows OP1-OP31; ZooKeeper's `ZooDefs.OpCode`).

/// The way a server handles a client's request.
enum Class {
    /// It becomes a transaction.
    Write,
    /// The client's core answers it from its own view and tables.
    Local,
    /// The server's dispatch has a match arm of its own for it.
    Special,
    /// No client may send it by itself.
    Refused,
}

/// The request that an operation may be a part of.
enum PartOf {
    Nothing,
    Multi,
    MultiRead,
}

/// The name of an operation in the audit log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AuditAs {
    /// It is not audited.
    Nothing,
    /// `create`. Apache does not audit a createTTL outside a multi (`AuditHelper`); zkfast does.
    Create,
    /// `delete`.
    Delete,
    /// `setData`.
    SetData,
    /// `setAcl`.
    SetAcl,
    /// `multiOperation`.
    Multi,
    /// `reconfig`.
    Reconfig,
}

// Each property is a match with constant arms, which compiles to one test of the operation code.
macro_rules! ops {
    ($($(#[$doc:meta])* $name:ident = $value:literal, class: $class:ident, part_of: $whole:ident, audit: $audit:ident;)*) => {
        /// The operation code of a request.
        #[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
        #[repr(i32)]
        pub enum OpCode {
            $($(#[$doc])* $name = $value,)*
        }

        impl OpCode {
            /// The operation with this number, if there is one.
            #[inline(always)]
            pub const fn from_i32(value: i32) -> Option<Self> {
                match value {
                    $($value => Some(Self::$name),)*
                    _ => None,
                }
            }

            /// Every operation.
            pub const ALL: &'static [Self] = &[$(Self::$name,)*];

            /// Whether a client's request of this kind becomes a transaction.
            pub const fn is_write(self) -> bool {
                match self {
                    $(Self::$name => const { matches!(Class::$class, Class::Write) },)*
                }
            }

            /// Whether a server answers it from its own state, without the leader or the log.
            pub const fn is_local(self) -> bool {
                match self {
                    $(Self::$name => const { matches!(Class::$class, Class::Local) },)*
                }
            }

            /// Whether it may be a part of a multi.
            #[inline]
            pub const fn is_multi_part(self) -> bool {
                match self {
                    $(Self::$name => const { matches!(PartOf::$whole, PartOf::Multi) },)*
                }
            }

            /// Whether it may be a part of a multiRead.
            pub(crate) const fn is_multi_read_part(self) -> bool {
                match self {
                    $(Self::$name => const { matches!(PartOf::$whole, PartOf::MultiRead) },)*
                }
            }

            /// The name of this operation in the audit log.
            pub const fn audit_as(self) -> AuditAs {
                match self {
                    $(Self::$name => AuditAs::$audit,)*
                }
            }
        }
    };
}

ops! {
    /// Create a node; the reply has its path.
    Create = 1, class: Write, part_of: Multi, audit: Create;
    /// Delete a node.
    Delete = 2, class: Write, part_of: Multi, audit: Delete;
    /// Stat of a node that may be absent.
    Exists = 3, class: Local, part_of: Nothing, audit: Nothing;
    /// Data and stat.
    GetData = 4, class: Local, part_of: MultiRead, audit: Nothing;
    /// Replace the data.
    SetData = 5, class: Write, part_of: Multi, audit: SetData;
    /// ACL and stat.
    GetAcl = 6, class: Local, part_of: Nothing, audit: Nothing;
    /// Replace the ACL.
    SetAcl = 7, class: Write, part_of: Nothing, audit: SetAcl;
    /// Names of the children.
    GetChildren = 8, class: Local, part_of: MultiRead, audit: Nothing;
    /// Barrier after the leader's last proposal.
    Sync = 9, class: Special, part_of: Nothing, audit: Nothing;
    /// Keep-alive.
    Ping = 11, class: Local, part_of: Nothing, audit: Nothing;
    /// Names of the children and stat.
    GetChildren2 = 12, class: Local, part_of: Nothing, audit: Nothing;
    /// Version check; only inside a multi.
    Check = 13, class: Refused, part_of: Multi, audit: Nothing;
    /// Several writes as one transaction.
    Multi = 14, class: Write, part_of: Nothing, audit: Multi;
    /// Create a node; the reply has path and stat.
    Create2 = 15, class: Write, part_of: Multi, audit: Create;
    /// Change the membership.
    Reconfig = 16, class: Write, part_of: Nothing, audit: Reconfig;
    /// Ask whether a watch is set.
    CheckWatches = 17, class: Local, part_of: Nothing, audit: Nothing;
    /// Remove a watch.
    RemoveWatches = 18, class: Local, part_of: Nothing, audit: Nothing;
    /// Create a container node.
    CreateContainer = 19, class: Write, part_of: Multi, audit: Create;
    /// Reap a container or TTL node; internal.
    DeleteContainer = 20, class: Refused, part_of: Nothing, audit: Nothing;
    /// Create a TTL node.
    CreateTtl = 21, class: Write, part_of: Multi, audit: Create;
    /// Several reads in one request.
    MultiRead = 22, class: Local, part_of: Nothing, audit: Nothing;
    /// Add an identity to the connection.
    Auth = 100, class: Special, part_of: Nothing, audit: Nothing;
    /// Re-register one-shot watches.
    SetWatches = 101, class: Local, part_of: Nothing, audit: Nothing;
    /// SASL token.
    Sasl = 102, class: Special, part_of: Nothing, audit: Nothing;
    /// Ephemerals of the own session.
    GetEphemerals = 103, class: Special, part_of: Nothing, audit: Nothing;
    /// Number of descendants.
    GetAllChildrenNumber = 104, class: Local, part_of: Nothing, audit: Nothing;
    /// Re-register watches of every mode.
    SetWatches2 = 105, class: Local, part_of: Nothing, audit: Nothing;
    /// Add a persistent watch.
    AddWatch = 106, class: Local, part_of: Nothing, audit: Nothing;
    /// Identities of the connection.
    WhoAmI = 107, class: Local, part_of: Nothing, audit: Nothing;
    /// Session creation; internal.
    CreateSession = -10, class: Refused, part_of: Nothing, audit: Nothing;
    /// End of a session.
    CloseSession = -11, class: Write, part_of: Nothing, audit: Nothing;
    /// Failed transaction; internal.
    Error = -1, class: Refused, part_of: Nothing, audit: Nothing;
}

impl OpCode {
    /// The number on the wire.
    pub const fn to_i32(self) -> i32 {
        self as i32
    }
}
