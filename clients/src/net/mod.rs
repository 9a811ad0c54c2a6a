//! Connections with and without TLS.

mod certificate;
#[cfg(feature = "http")]
pub mod http;
mod tls;

use std::io;
use std::path::Path;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};

pub(crate) use self::tls::TlsVersion;
pub use self::tls::{Tls, TlsOptions, Verification};
use crate::ClientError;

/// Maximum size of a file with credentials or certificates.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// The operations of a connection.
pub trait Io: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

/// A connection, which may be encrypted.
pub type Stream = Box<dyn Io>;

/// Reads a file with credentials or certificates, in bounded memory.
///
/// # Errors
/// Returns an error if it cannot be read, or is not text.
pub(crate) fn read_file(path: &Path) -> Result<String, ClientError> {
    let file = std::fs::File::open(path).map(encoding_rs_io::DecodeReaderBytes::new);
    let text = file.and_then(|file| io::read_to_string(io::Read::take(file, FILE_BYTES_MAX)));
    text.map_err(|error| ClientError::Setting(format!("cannot read {}: {error}", path.display())))
}

/// Reads `length` bytes. Memory grows only with the bytes that arrive, so a wrong length allocates nothing.
///
/// # Errors
/// Returns an error if the connection ends before that.
pub(crate) async fn read_bytes(stream: &mut impl Io, length: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(length.min(1 << 12));
    match stream.take(length as u64).read_to_end(&mut bytes).await? == length {
        true => Ok(bytes),
        false => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}
