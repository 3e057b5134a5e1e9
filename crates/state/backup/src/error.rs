//! The errors of reading a backup file. Their messages are shown to the operator.

use crate::FORMAT_VERSION;

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum BackupFileError {
    /// The file does not start with the magic bytes.
    #[error("the file is not a Rollcall backup")]
    NotABackup,
    /// A newer release wrote the backup.
    #[error(
        "the backup has format version {found}, but this release supports only up to {FORMAT_VERSION}; use \
         the release that created the backup, or a newer one"
    )]
    UnsupportedVersion { found: u8 },
    #[error("the backup is truncated; download it again, or create a new one")]
    Truncated,
    /// A checksum does not match, or a block has invalid content.
    #[error("the backup is damaged at {place}; download it again, or create a new one")]
    Damaged {
        /// The block that the reader expected when it found the damage.
        place: String,
    },
    /// The blocks are intact but in the wrong order.
    #[error("the backup is out of order: expected {wanted}, found {found}; download it again, or create a new one")]
    OutOfOrder { found: String, wanted: String },
    #[error("the backup has extra data after its end marker; download it again, or create a new one")]
    TrailingData,
}
