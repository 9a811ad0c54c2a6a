//! Random access to the files of a saved image, which is a tar archive or a directory.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek as _, SeekFrom};
use std::path::{Component, Path, PathBuf};

use flate2::bufread::MultiGzDecoder;

use crate::{invalid_data_error, with_context};

const GZIP_MAGIC: &[u8] = &[0x1f, 0x8b];
const ZSTD_MAGIC: &[u8] = &[0x28, 0xb5, 0x2f, 0xfd];

/// Maximum number of files in an archive. An image has a few for each layer.
const FILES_MAX: usize = 100_000;

pub(crate) const NOT_AN_IMAGE: &str = "this is not a saved image; create one with `docker save --output FILE IMAGE`";

pub(crate) enum Archive {
    Directory(PathBuf),
    Tar {
        file: File,
        index: BTreeMap<PathBuf, TarMember>,
    },
}

pub(crate) enum TarMember {
    File {
        offset: u64,
        size: u64,
    },
    /// Docker stores a repeated layer as a link to its first copy.
    Link(PathBuf),
}

impl Archive {
    /// Opens an archive. A compressed one is first copied to an unnamed file in `scratch`.
    pub(crate) fn open(path: &Path, scratch: &Path) -> io::Result<Self> {
        if path.is_dir() {
            return Ok(Self::Directory(path.to_owned()));
        }
        let mut file = File::open(path)?;
        let is_compressed = BufReader::new(&file).fill_buf()?.starts_with(GZIP_MAGIC);
        file.rewind()?;
        if is_compressed {
            let mut plain = tempfile::tempfile_in(scratch)?;
            io::copy(&mut decompress(file)?, &mut plain)?;
            plain.rewind()?;
            file = plain;
        }
        let index = index_tar(&file).map_err(|_| invalid_data_error(NOT_AN_IMAGE))?;
        Ok(Self::Tar { file, index })
    }

    /// Returns the contents of a file. Only the reader that was returned last may be used.
    pub(crate) fn open_file(&self, name: &str) -> io::Result<Box<dyn Read + '_>> {
        let path = normalize(Path::new(name));
        match self {
            Self::Directory(directory) => {
                let file = File::open(directory.join(path)).map_err(with_context(format!("{name:?}")))?;
                Ok(Box::new(file))
            }
            Self::Tar { file, index } => {
                let member = match index.get(&path) {
                    Some(TarMember::Link(target)) => index.get(target),
                    member => member,
                };
                let Some(&TarMember::File { offset, size }) = member else {
                    let message = format!("the archive does not contain {name:?}; save the image again");
                    return Err(io::Error::new(io::ErrorKind::NotFound, message));
                };
                let mut file = file;
                file.seek(SeekFrom::Start(offset))?;
                Ok(Box::new(file.take(size)))
            }
        }
    }
}

fn index_tar(file: &File) -> io::Result<BTreeMap<PathBuf, TarMember>> {
    let mut index = BTreeMap::new();
    for entry in tar::Archive::new(file).entries_with_seek()?.take(FILES_MAX) {
        let entry = entry?;
        let path = normalize(&entry.path()?);
        let member = match entry.link_name()? {
            Some(target) if entry.header().entry_type().is_symlink() => {
                TarMember::Link(normalize(&path.with_file_name(&*target)))
            }
            Some(target) => TarMember::Link(normalize(&target)),
            None => TarMember::File {
                offset: entry.raw_file_position(),
                size: entry.size(),
            },
        };
        index.insert(path, member);
    }
    Ok(index)
}

/// Returns `path` as a relative path without `.` and `..`, so that it stays inside any directory it is joined to.
pub(crate) fn normalize(path: &Path) -> PathBuf {
    let mut result = PathBuf::new();
    for component in path.components() {
        match component {
            Component::Normal(name) => result.push(name),
            Component::ParentDir => drop(result.pop()),
            _ => {}
        }
    }
    result
}

/// Returns the decompressed bytes if `reader` has gzip data, and otherwise its bytes unchanged.
pub(crate) fn decompress<'a>(reader: impl Read + 'a) -> io::Result<Box<dyn Read + 'a>> {
    let mut reader = BufReader::with_capacity(1 << 16, reader);
    let start = reader.fill_buf()?;
    if start.starts_with(ZSTD_MAGIC) {
        return Err(invalid_data_error(
            "zstd is not supported; convert the image with `skopeo copy oci-archive:OLD docker-archive:NEW`",
        ));
    }
    Ok(match start.starts_with(GZIP_MAGIC) {
        true => Box::new(MultiGzDecoder::new(reader)),
        false => Box::new(reader),
    })
}
