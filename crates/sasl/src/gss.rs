//! Loads MIT Kerberos' library at first use, and wraps its handles in types that free them (RFC 2744).
//!
//! The library is not linked, so a server without Kerberos does not need it. All crates for GSSAPI link it.
//!
//! *The promise of this file*: each function is called with the signature of `gssapi.h`; every handle that is passed was made by
//! the library, is owned by one value here and is released once, when that is dropped; input buffers borrow slices that outlive
//! the call, and are not written to; outputs point to locals, or are null where the RFC calls them optional.

use crate::terms::Refusal;
use libloading::Library;
use std::{
    ffi::{CStr, CString, c_char, c_int, c_void},
    marker::PhantomData,
    ptr::null_mut,
    sync::OnceLock,
};

const FILE: &str = "libgssapi_krb5.so.2";
/// 1.2.840.113554.1.2.2, and the kind of name `user/host@REALM` under it.
const KERBEROS: &[u8] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02";
const PRINCIPAL: &[u8] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01";
const COMPLETE: u32 = 0;
const CONTINUE_NEEDED: u32 = 1;
/// Mutual authentication, order, integrity (RFC 4752, 3.1).
const WANTED_FLAGS: u32 = 2 | 8 | 32;

type Raw = *mut c_void;
/// An optional argument that is left out.
const NONE: Raw = null_mut();

#[repr(C)]
struct Oid(u32, *const u8);

impl Oid {
    fn of(bytes: &'static [u8]) -> Self {
        Self(bytes.len() as u32, bytes.as_ptr())
    }
}

#[repr(C)]
struct OidSet<'a>(usize, &'a Oid);

/// `gss_key_value_set_desc`.
#[repr(C)]
struct Places(u32, *const [*const c_char; 2]);

/// A buffer borrowed from Rust code.
#[repr(C)]
struct Input<'a>(usize, *const u8, PhantomData<&'a [u8]>);

impl<'a> Input<'a> {
    fn of(bytes: &'a [u8]) -> Self {
        Self(bytes.len(), bytes.as_ptr(), PhantomData)
    }
}

/// A buffer allocated by the library.
#[repr(C)]
struct Output(usize, *mut u8);

macro_rules! functions {
    ($($name:ident($($argument:ty),*);)*) => {
        /// Each function takes an output pointer for the minor status first, and returns the major status.
        struct Functions {
            /// # Safety
            /// The promise of this file.
            $($name: unsafe extern "C" fn(&mut u32, $($argument),*) -> u32,)*
            _library: Library,
        }

        impl Functions {
            fn load() -> Result<Self, libloading::Error> {
                // SAFETY: the library's initialisers ask nothing of us, and it stays loaded beside the pointers into it.
                unsafe {
                    let library = Library::new(FILE)?;
                    Ok(Self { $($name: *library.get(stringify!($name).as_bytes())?,)* _library: library })
                }
            }
        }
    };
}

functions! {
    gss_import_name(&Input, &Oid, &mut Raw);
    gss_canonicalize_name(Raw, &Oid, &mut Raw);
    gss_display_name(Raw, &mut Output, Raw);
    gss_display_status(u32, c_int, Raw, &mut u32, &mut Output);
    gss_acquire_cred_from(Raw, u32, &OidSet, c_int, &Places, &mut Raw, Raw, Raw);
    gss_init_sec_context(Raw, &mut Raw, Raw, &Oid, u32, u32, Raw, &Input, Raw, &mut Output, Raw, Raw);
    gss_accept_sec_context(&mut Raw, Raw, &Input, Raw, &mut Raw, Raw, &mut Output, Raw, Raw, Raw);
    gss_wrap(Raw, c_int, u32, &Input, Raw, &mut Output);
    gss_unwrap(Raw, &Input, &mut Output, Raw, Raw);
    gss_release_buffer(&mut Output);
    gss_release_name(&mut Raw);
    gss_release_cred(&mut Raw);
    gss_delete_sec_context(&mut Raw, Raw);
}

fn functions() -> Result<&'static Functions, Refusal> {
    static LOADED: OnceLock<Result<Functions, libloading::Error>> = OnceLock::new();
    LOADED.get_or_init(Functions::load).as_ref().map_err(|error| Refusal::new(error.to_string()))
}

/// Loads the library, unless that is done.
pub(crate) fn load() -> Result<(), Refusal> {
    functions().map(drop)
}

/// Calls a function; whether it is complete or wants another token.
macro_rules! call {
    ($name:ident($($argument:expr),*)) => {
        functions().and_then(|library| {
            let mut minor = 0;
            // SAFETY: the promise of this file.
            match unsafe { (library.$name)(&mut minor, $($argument),*) } {
                COMPLETE => Ok(true),
                CONTINUE_NEEDED => Ok(false),
                major => Err(library.explain(major, minor)),
            }
        })
    };
}

impl Functions {
    /// Describes a failure. Uses the Kerberos message if the major status is only a generic failure or missing credentials.
    fn explain(&self, major: u32, minor: u32) -> Refusal {
        let is_vague = matches!(major >> 16, 7 | 13);
        let (status, kind) = if is_vague && minor != 0 { (minor, 2) } else { (major, 1) };
        let mut text = Output::new();
        // SAFETY: the promise of this file.
        unsafe { (self.gss_display_status)(&mut 0, status, kind, NONE, &mut 0, &mut text) };
        Refusal::new(format!("Kerberos: {}", String::from_utf8_lossy(&text.to_vec())))
    }
}

impl Output {
    fn new() -> Self {
        Self(0, null_mut())
    }

    fn to_vec(&self) -> Vec<u8> {
        if self.1.is_null() {
            return Vec::new();
        }
        // SAFETY: the library has put so many bytes there, which stay until this is dropped.
        unsafe { std::slice::from_raw_parts(self.1, self.0) }.to_vec()
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        let _ = call!(gss_release_buffer(self));
    }
}

macro_rules! handle {
    ($(#[$doc:meta])* $name:ident, $release:ident($($more:expr)?)) => {
        $(#[$doc])*
        pub(crate) struct $name(Raw);

        // SAFETY: the library's objects may be used by any thread, one at a time; this is not `Sync`.
        unsafe impl Send for $name {}

        impl Drop for $name {
            fn drop(&mut self) {
                if !self.0.is_null() {
                    let _ = call!($release(&mut self.0 $(, $more)?));
                }
            }
        }
    };
}

handle!(
    /// A principal.
    GssName,
    gss_release_name()
);
handle!(
    /// Keys, or a ticket-granting ticket.
    GssCredential,
    gss_release_cred()
);
handle!(
    /// One end of one login.
    GssContext,
    gss_delete_sec_context(NONE)
);

impl GssName {
    /// Imports `user[/host][@REALM]`; without a realm, the default realm applies.
    pub(crate) fn new(principal: &str) -> Result<Self, Refusal> {
        let (mut written, mut whole) = (Self(NONE), Self(NONE));
        call!(gss_import_name(&Input::of(principal.as_bytes()), &Oid::of(PRINCIPAL), &mut written.0))?;
        call!(gss_canonicalize_name(written.0, &Oid::of(KERBEROS), &mut whole.0))?;
        Ok(whole)
    }

    pub(crate) fn text(&self) -> Result<String, Refusal> {
        let mut text = Output::new();
        call!(gss_display_name(self.0, &mut text, NONE))?;
        String::from_utf8(text.to_vec()).map_err(|_| Refusal::new("the principal is not UTF-8"))
    }
}

/// The purpose of a credential.
#[derive(Clone, Copy, Debug)]
pub(crate) enum GssUsage {
    Initiate = 1,
    Accept = 2,
}

impl GssCredential {
    /// Acquires the credential of `name`, or of the principal found in `places`: `keytab`, `client_keytab`, `ccache`.
    pub(crate) fn acquire(
        name: Option<&GssName>,
        usage: GssUsage,
        places: &[(&CStr, CString)],
    ) -> Result<Self, Refusal> {
        let pairs: Vec<_> = places.iter().map(|(key, value)| [key.as_ptr(), value.as_ptr()]).collect();
        let (places, name) = (Places(pairs.len() as u32, pairs.as_ptr()), name.map_or(NONE, |name| name.0));
        let (kerberos, mut own) = (Oid::of(KERBEROS), Self(NONE));
        call!(gss_acquire_cred_from(
            name,
            u32::MAX,
            &OidSet(1, &kerberos),
            usage as c_int,
            &places,
            &mut own.0,
            NONE,
            NONE
        ))?;
        Ok(own)
    }
}

impl GssContext {
    pub(crate) fn new() -> Self {
        Self(NONE)
    }

    /// The next token for `target`, and whether `target` is authenticated.
    pub(crate) fn initiate(
        &mut self,
        own: &GssCredential,
        target: &GssName,
        token: &[u8],
    ) -> Result<(Vec<u8>, bool), Refusal> {
        let (kerberos, token, mut out) = (Oid::of(KERBEROS), Input::of(token), Output::new());
        let is_complete = call!(gss_init_sec_context(
            own.0,
            &mut self.0,
            target.0,
            &kerberos,
            WANTED_FLAGS,
            0,
            NONE,
            &token,
            NONE,
            &mut out,
            NONE,
            NONE
        ))?;
        Ok((out.to_vec(), is_complete))
    }

    /// Accepts a ticket. Returns the reply token, which may be empty, and the client's principal. Kerberos needs only one round.
    pub(crate) fn accept(
        &mut self,
        own: &GssCredential,
        token: &[u8],
    ) -> Result<(Vec<u8>, GssName), Refusal> {
        let (token, mut name, mut out) = (Input::of(token), GssName(NONE), Output::new());
        let is_complete = call!(gss_accept_sec_context(
            &mut self.0,
            own.0,
            &token,
            NONE,
            &mut name.0,
            NONE,
            &mut out,
            NONE,
            NONE,
            NONE
        ))?;
        if is_complete {
            Ok((out.to_vec(), name))
        } else {
            Err(Refusal::new("the token is no ticket of Kerberos"))
        }
    }

    /// A message with its signature.
    pub(crate) fn sign(&mut self, message: &[u8]) -> Result<Vec<u8>, Refusal> {
        let mut out = Output::new();
        call!(gss_wrap(self.0, 0, 0, &Input::of(message), NONE, &mut out))?;
        Ok(out.to_vec())
    }

    /// The message that the other end has signed.
    pub(crate) fn open(&mut self, token: &[u8]) -> Result<Vec<u8>, Refusal> {
        let mut out = Output::new();
        call!(gss_unwrap(self.0, &Input::of(token), &mut out, NONE, NONE))?;
        Ok(out.to_vec())
    }
}
