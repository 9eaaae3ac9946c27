//! The content of each small file, kept in memory so that `helper_files` can recreate it.

use std::{
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
};

/// The files of all servers in this process. Writers know only a path, and run on several threads.
pub(crate) static WATCHED: Mutex<Vec<Weak<HelperFile>>> = Mutex::new(Vec::new());

#[derive(Debug)]
pub(crate) struct HelperFile {
    pub(crate) directory: PathBuf,
    pub(crate) name: &'static str,
    /// `None` if the file should not exist. Locked while the file is written.
    pub(crate) text: Mutex<Option<String>>,
}

pub(crate) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs `write`, which gives the file the content `text`, or removes it if that is `None`.
pub(crate) fn change<E>(
    directory: &Path,
    name: &str,
    text: Option<&str>,
    write: impl FnOnce() -> Result<(), E>,
) -> Result<(), E> {
    let is_wanted = |file: &Arc<HelperFile>| file.name == name && file.directory == directory;
    let file = locked(&WATCHED).iter().filter_map(Weak::upgrade).rfind(is_wanted);
    let Some(file) = file else { return write() };
    let mut kept = locked(&file.text);
    write()?;
    *kept = text.map(str::to_owned);
    Ok(())
}
