//! Bindings to the GSSAPI of MIT Kerberos (RFC 2744), with types that free the library's handles.
//!
//! The library is loaded at first use, so a server without Kerberos does not need it. The existing crates for
//! GSSAPI cannot be used, because they all link it.
//!
//! Every unsafe call relies on these *safety rules*:
//!
//! - Each function has the signature that `gssapi.h` declares.
//! - The library has created every handle that is passed to it. One value owns the handle, and releases it
//!   once, when the value is dropped.
//! - Input buffers borrow slices that outlive the call. The library does not write to them.
//! - Outputs point to local variables, or are null where the RFC calls them optional.

use crate::terms::Refusal;
use libloading::Library;
use std::{
    ffi::{CStr, CString, c_char, c_int, c_void},
    marker::PhantomData,
    ptr::null_mut,
    sync::OnceLock,
};

const LIBRARY: &str = "libgssapi_krb5.so.2";
/// The OID of the Kerberos mechanism, 1.2.840.113554.1.2.2.
const KERBEROS: &[u8] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02";
/// The OID of the name type `user/host@REALM` (`GSS_KRB5_NT_PRINCIPAL_NAME`).
const PRINCIPAL: &[u8] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01";

const GSS_S_COMPLETE: u32 = 0;
const GSS_S_CONTINUE_NEEDED: u32 = 1;
const GSS_S_NO_CRED: u32 = 7 << 16;
const GSS_S_FAILURE: u32 = 13 << 16;
/// The bits of a major status that hold its error. The others hold supplementary information.
const ERROR_BITS: u32 = 0xffff_0000;
const GSS_C_GSS_CODE: c_int = 1;
const GSS_C_MECH_CODE: c_int = 2;
const GSS_C_INDEFINITE: u32 = u32::MAX;
/// `GSS_C_MUTUAL_FLAG | GSS_C_SEQUENCE_FLAG | GSS_C_INTEG_FLAG` (RFC 4752, 3.1).
const WANTED_FLAGS: u32 = 2 | 8 | 32;

type Raw = *mut c_void;
/// An optional argument that is left out.
const NONE: Raw = null_mut();

/// `gss_OID_desc`: a length and the bytes.
#[repr(C)]
struct Oid(u32, *const u8);

impl Oid {
    fn of(bytes: &'static [u8]) -> Self {
        Self(bytes.len() as u32, bytes.as_ptr())
    }
}

/// `gss_OID_set_desc`: a count and the first element.
#[repr(C)]
struct OidSet<'a>(usize, &'a Oid);

/// `gss_key_value_set_desc`: a count, and the pairs of key and value that locate keytabs and caches.
#[repr(C)]
struct CredentialStore(u32, *const [*const c_char; 2]);

/// A `gss_buffer_desc` whose bytes are borrowed from Rust code.
#[repr(C)]
struct Input<'a>(usize, *const u8, PhantomData<&'a [u8]>);

impl<'a> Input<'a> {
    fn of(bytes: &'a [u8]) -> Self {
        Self(bytes.len(), bytes.as_ptr(), PhantomData)
    }
}

/// A `gss_buffer_desc` whose bytes the library has allocated.
#[repr(C)]
struct Output(usize, *mut u8);

macro_rules! functions {
    ($($name:ident($($argument:ty),*);)*) => {
        /// Each function takes an output pointer for the minor status first, and returns the major status.
        struct Functions {
            /// # Safety
            /// The caller must follow the safety rules of this file.
            $($name: unsafe extern "C" fn(&mut u32, $($argument),*) -> u32,)*
            _library: Library,
        }

        impl Functions {
            fn load() -> Result<Self, libloading::Error> {
                // SAFETY: the library's initialisers have no preconditions. The struct keeps the library
                // loaded for as long as its function pointers exist.
                unsafe {
                    let library = Library::new(LIBRARY)?;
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
    gss_acquire_cred_from(Raw, u32, &OidSet, c_int, &CredentialStore, &mut Raw, Raw, Raw);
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

/// Loads the library, unless it is already loaded.
pub(crate) fn load() -> Result<(), Refusal> {
    functions().map(drop)
}

/// Calls a function of the library. Returns `true` if it has completed, and `false` if it needs another
/// token.
macro_rules! call {
    ($name:ident($($argument:expr),*)) => {
        functions().and_then(|library| {
            let mut minor = 0;
            // SAFETY: the call follows the safety rules of this file.
            match unsafe { (library.$name)(&mut minor, $($argument),*) } {
                GSS_S_COMPLETE => Ok(true),
                GSS_S_CONTINUE_NEEDED => Ok(false),
                major => Err(library.explain(major, minor)),
            }
        })
    };
}

impl Functions {
    /// Describes a failure. The minor status has Kerberos' own message, which is used if the major status is
    /// too generic.
    fn explain(&self, major: u32, minor: u32) -> Refusal {
        let is_generic = matches!(major & ERROR_BITS, GSS_S_NO_CRED | GSS_S_FAILURE);
        let (status, kind) =
            if is_generic && minor != 0 { (minor, GSS_C_MECH_CODE) } else { (major, GSS_C_GSS_CODE) };
        let mut text = Output::new();
        // SAFETY: the call follows the safety rules of this file.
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
        // SAFETY: the library has allocated `self.0` bytes there, and frees them only when this is dropped.
        unsafe { std::slice::from_raw_parts(self.1, self.0) }.to_vec()
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        let _ = call!(gss_release_buffer(self));
    }
}

/// Defines a type that owns a handle, and passes it to the function `$release` when it is dropped.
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
    /// The security context of one side of one login.
    GssContext,
    gss_delete_sec_context(NONE)
);

impl GssName {
    /// Imports `user[/host][@REALM]`; without a realm, the default realm applies.
    pub(crate) fn new(principal: &str) -> Result<Self, Refusal> {
        let (mut imported, mut canonical) = (Self(NONE), Self(NONE));
        call!(gss_import_name(&Input::of(principal.as_bytes()), &Oid::of(PRINCIPAL), &mut imported.0))?;
        call!(gss_canonicalize_name(imported.0, &Oid::of(KERBEROS), &mut canonical.0))?;
        Ok(canonical)
    }

    pub(crate) fn text(&self) -> Result<String, Refusal> {
        let mut text = Output::new();
        call!(gss_display_name(self.0, &mut text, NONE))?;
        String::from_utf8(text.to_vec()).map_err(|_| Refusal::new("the principal is not UTF-8"))
    }
}

/// The purpose of a credential (`gss_cred_usage_t`).
#[derive(Clone, Copy, Debug)]
pub(crate) enum GssUsage {
    Initiate = 1,
    Accept = 2,
}

impl GssCredential {
    /// Acquires the credential of `name`, or else of the principal in `store`. The keys of `store` are
    /// `keytab`, `client_keytab` and `ccache`.
    pub(crate) fn acquire(
        name: Option<&GssName>,
        usage: GssUsage,
        store: &[(&CStr, CString)],
    ) -> Result<Self, Refusal> {
        let pairs: Vec<_> = store.iter().map(|(key, value)| [key.as_ptr(), value.as_ptr()]).collect();
        let (store, name) =
            (CredentialStore(pairs.len() as u32, pairs.as_ptr()), name.map_or(NONE, |name| name.0));
        let (kerberos, mut credential) = (Oid::of(KERBEROS), Self(NONE));
        call!(gss_acquire_cred_from(
            name,
            GSS_C_INDEFINITE,
            &OidSet(1, &kerberos),
            usage as c_int,
            &store,
            &mut credential.0,
            NONE,
            NONE
        ))?;
        Ok(credential)
    }
}

impl GssContext {
    pub(crate) fn new() -> Self {
        Self(NONE)
    }

    /// Processes the server's `token`. Returns the next token for `target`, and whether `target` has
    /// authenticated.
    pub(crate) fn initiate(
        &mut self,
        credential: &GssCredential,
        target: &GssName,
        token: &[u8],
    ) -> Result<(Vec<u8>, bool), Refusal> {
        let (kerberos, token, mut output) = (Oid::of(KERBEROS), Input::of(token), Output::new());
        let is_complete = call!(gss_init_sec_context(
            credential.0,
            &mut self.0,
            target.0,
            &kerberos,
            WANTED_FLAGS,
            0,
            NONE,
            &token,
            NONE,
            &mut output,
            NONE,
            NONE
        ))?;
        Ok((output.to_vec(), is_complete))
    }

    /// Accepts a ticket. Returns the reply token, which may be empty, and the client's principal. Kerberos
    /// needs only one round.
    pub(crate) fn accept(
        &mut self,
        credential: &GssCredential,
        token: &[u8],
    ) -> Result<(Vec<u8>, GssName), Refusal> {
        let (token, mut name, mut output) = (Input::of(token), GssName(NONE), Output::new());
        let is_complete = call!(gss_accept_sec_context(
            &mut self.0,
            credential.0,
            &token,
            NONE,
            &mut name.0,
            NONE,
            &mut output,
            NONE,
            NONE,
            NONE
        ))?;
        if is_complete {
            Ok((output.to_vec(), name))
        } else {
            Err(Refusal::new("the token is no ticket of Kerberos"))
        }
    }

    /// Returns `message` with a signature, and without encryption.
    pub(crate) fn sign(&mut self, message: &[u8]) -> Result<Vec<u8>, Refusal> {
        let mut output = Output::new();
        call!(gss_wrap(self.0, 0, 0, &Input::of(message), NONE, &mut output))?;
        Ok(output.to_vec())
    }

    /// Verifies a token that the peer has signed, and returns the message in it.
    pub(crate) fn verify(&mut self, token: &[u8]) -> Result<Vec<u8>, Refusal> {
        let mut output = Output::new();
        call!(gss_unwrap(self.0, &Input::of(token), &mut output, NONE, NONE))?;
        Ok(output.to_vec())
    }
}
