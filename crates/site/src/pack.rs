//! Builds the artifact of a site. The same files give the same bytes, so that an unchanged site makes no revision.

use std::{
    borrow::Cow,
    collections::{BTreeMap, HashMap},
    io::{Read as _, Write as _},
    sync::atomic::{AtomicUsize, Ordering},
    thread,
};

use flate2::{Compression, read::MultiGzDecoder, write::GzEncoder};
use sha2::{Digest as _, Sha256};

use crate::{
    archive::{CHECKSUM_BYTES, ENTRY_BYTES, HEADER_BYTES, MAGIC, TAG_BYTES, normalized},
    limits::{BYTES_MAX, FILES_MAX, PATH_BYTES_MAX},
    media_type,
};

/// A shorter file saves less than its further headers take.
const COMPRESSED_BYTES_MIN: usize = 256;

/// Up to this much text is compressed thoroughly, in about a second. More would make every `apply` slow.
const THOROUGH_BYTES_MAX: usize = 8 << 20;

/// Why files cannot be a site.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PackError {
    #[error("it has more than {FILES_MAX} files")]
    TooManyFiles,
    #[error("it has more than {} MiB with the compressed forms of its files", BYTES_MAX >> 20)]
    TooLarge,
    #[error("`{0}` appears twice, in different Unicode normalization forms")]
    SameName(String),
    #[error("the path `{0}` is empty or has more than {PATH_BYTES_MAX} bytes")]
    Path(String),
}

/// The content of one or more files.
struct Content<'a> {
    bytes: &'a [u8],
    digest: [u8; 32],
    /// The path of a file of it that is text.
    text_path: Option<&'a str>,
}

/// The artifact with `files`, each by its path without a first `/`.
///
/// # Errors
/// They are too many or too large.
pub fn pack(files: &[(String, Vec<u8>)]) -> Result<Vec<u8>, PackError> {
    if files.len() > FILES_MAX {
        return Err(PackError::TooManyFiles);
    }
    let mut by_path: BTreeMap<Cow<'_, str>, &[u8]> = BTreeMap::new();
    for (path, bytes) in files {
        let normal = normalized(path);
        if !(1..=PATH_BYTES_MAX).contains(&normal.len()) {
            return Err(PackError::Path(path.clone()));
        }
        if by_path.insert(normal, bytes).is_some() {
            return Err(PackError::SameName(path.clone()));
        }
    }
    let (mut contents, mut known, mut uses) = (Vec::<Content<'_>>::new(), HashMap::new(), Vec::new());
    for (path, bytes) in &by_path {
        let digest: [u8; 32] = Sha256::digest(bytes).into();
        let at = *known.entry(digest).or_insert_with(|| {
            contents.push(Content { bytes, digest, text_path: None });
            contents.len() - 1
        });
        if bytes.len() >= COMPRESSED_BYTES_MIN && media_type::is_compressible(path) {
            contents[at].text_path.get_or_insert(path);
        }
        uses.push(at);
    }
    let forms = compress_all(&contents, &by_path);
    let mut out = vec![0; HEADER_BYTES + by_path.len() * ENTRY_BYTES];
    let mut index = [MAGIC, &(by_path.len() as u32).to_le_bytes()].concat();
    let paths = by_path.keys().map(|path| append(&mut out, path.as_bytes())).collect::<Result<Vec<_>, _>>()?;
    let mut fields = Vec::new();
    for (content, [gzip, brotli]) in contents.iter().zip(&forms) {
        fields.push([append(&mut out, content.bytes)?, append(&mut out, gzip)?, append(&mut out, brotli)?].concat());
    }
    for (path, at) in paths.iter().zip(uses) {
        [path, &fields[at][..], &contents[at].digest[..TAG_BYTES]].into_iter().for_each(|part| index.extend_from_slice(part));
    }
    out[..index.len()].copy_from_slice(&index);
    let checksum = Sha256::digest(&out);
    out.extend_from_slice(&checksum);
    Ok(out)
}

/// Whether `packed` is an intact result of [`pack`] for exactly these `files`. Comparing is much faster than packing them again.
pub fn is_pack_of(packed: &[u8], files: &[(String, Vec<u8>)]) -> bool {
    let by_path: BTreeMap<_, _> = files.iter().map(|(path, bytes)| (normalized(path), bytes)).collect();
    let header = [MAGIC, &(files.len() as u32).to_le_bytes()].concat();
    let Some((body, checksum)) = packed.split_last_chunk::<CHECKSUM_BYTES>() else { return false };
    let Some(index) = body.strip_prefix(&header[..]).and_then(|rest| rest.get(..files.len() * ENTRY_BYTES)) else { return false };
    let stored = |field: &[u8]| {
        let field = u64::from_le_bytes(*field.first_chunk()?);
        body.get(field as u32 as usize..)?.get(..(field >> 32) as usize)
    };
    let mut entries = index.as_chunks::<ENTRY_BYTES>().0.iter().zip(&by_path);
    by_path.len() == files.len()
        && entries.all(|(entry, (path, bytes))| stored(entry) == Some(path.as_bytes()) && stored(&entry[8..]) == Some(bytes))
        && Sha256::digest(body)[..] == checksum[..]
}

/// Returns the offset and the length of `bytes`.
fn append(out: &mut Vec<u8>, bytes: &[u8]) -> Result<[u8; 8], PackError> {
    if out.len() + bytes.len() + CHECKSUM_BYTES > BYTES_MAX {
        return Err(PackError::TooLarge);
    }
    let field = (out.len() as u64 | (bytes.len() as u64) << 32).to_le_bytes();
    out.extend_from_slice(bytes);
    Ok(field)
}

/// The gzip and Brotli forms of each content, on all processors.
fn compress_all(contents: &[Content<'_>], files: &BTreeMap<Cow<'_, str>, &[u8]>) -> Vec<[Vec<u8>; 2]> {
    let text_bytes: usize = contents.iter().filter(|content| content.text_path.is_some()).map(|content| content.bytes.len()).sum();
    let next = AtomicUsize::new(0);
    let work = || {
        let numbers = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        let taken = numbers.map_while(|at| Some((at, contents.get(at)?)));
        let compressed = |(at, content): (usize, &Content<'_>)| {
            let beside = |ending: &str| files.get(format!("{}.{ending}", content.text_path?).as_str()).copied();
            content.text_path.map(|_| (at, compress(content.bytes, [beside("gz"), beside("br")], text_bytes <= THOROUGH_BYTES_MAX)))
        };
        taken.filter_map(compressed).collect::<Vec<_>>()
    };
    let mut forms = vec![[Vec::new(), Vec::new()]; contents.len()];
    thread::scope(|scope| {
        let workers: Vec<_> = (0..thread::available_parallelism().map_or(1, usize::from)).map(|_| scope.spawn(work)).collect();
        for (at, compressed) in workers.into_iter().flat_map(|worker| worker.join().expect("compressing does not panic")) {
            forms[at] = compressed;
        }
    });
    forms
}

/// `given` are the forms that the site's build has put beside the file. They are used unless they are of an older content.
fn compress(bytes: &[u8], [given_gzip, given_brotli]: [Option<&[u8]>; 2], is_thorough: bool) -> [Vec<u8>; 2] {
    const IN_MEMORY: &str = "a vector takes any bytes";
    let is_content = |decoder: &mut dyn std::io::Read| {
        let mut decoded = Vec::new();
        decoder.take(bytes.len() as u64 + 1).read_to_end(&mut decoded).is_ok() && decoded == bytes
    };
    let gzip = given_gzip.filter(|given| is_content(&mut MultiGzDecoder::new(*given))).map(<[u8]>::to_vec).unwrap_or_else(|| {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::new(if is_thorough { 9 } else { 5 }));
        encoder.write_all(bytes).and_then(|()| encoder.finish()).expect(IN_MEMORY)
    });
    let brotli =
        given_brotli.filter(|given| is_content(&mut brotli::Decompressor::new(*given, 4_096))).map(<[u8]>::to_vec).unwrap_or_else(|| {
            // Setting up the tables of a higher quality or a larger window takes longer than compressing a small file.
            let quality = match bytes.len() {
                65_536.. if is_thorough => 9,
                4_096.. => 5,
                _ => 4,
            };
            let lgwin = (bytes.len().ilog2() as i32 + 1).clamp(17, 22);
            let settings = brotli::enc::BrotliEncoderParams { quality, lgwin, size_hint: bytes.len(), ..Default::default() };
            let mut out = Vec::new();
            brotli::BrotliCompress(&mut &*bytes, &mut out, &settings).expect(IN_MEMORY);
            out
        });
    let is_worth = |form: &Vec<u8>| form.len() < bytes.len() - bytes.len() / 10;
    let brotli = Some(brotli).filter(|brotli| is_worth(brotli) && brotli.len() < gzip.len());
    [Some(gzip).filter(is_worth).unwrap_or_default(), brotli.unwrap_or_default()]
}
