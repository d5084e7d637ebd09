//! Partitions that were set aside in the log directories, for `/metrics`.

use ottla_storage::directory::Strays;

use super::Logs;

impl Logs {
    /// What was set aside in each online directory, with the directory's path.
    pub(crate) fn strays(&self) -> impl Iterator<Item = (String, Strays)> {
        self.online().map(|directory| (directory.path().display().to_string(), directory.strays()))
    }

    /// Forgets set-aside partitions that an operator has removed.
    pub(crate) fn forget_removed_strays(&self) {
        for directory in self.online() {
            directory.forget_removed_strays();
        }
    }
}
