//! Sealed texts open only with their key and context, and each failure has its own error.

use proptest::prelude::*;

use super::*;

const PLACE: SealContext<'static> = SealContext { id: "secret/default/db", version: 3 };

fn key() -> ClusterKey {
    ClusterKey::from_bytes([7; KEY_BYTES])
}

/// Sealed with the first release of the format. Random nonces and keys make every result unique.
const FROZEN: &str = "AU3S2eiNKiDYBEBZF3topr6KQJ13O1A0Q3r7Ed66+myWZgCPUNTjVCxIPpJaJmJIGeBfrarRA4mhQxpStysOM0WY8sga1Rq/ZVCtqgGBFjKLyAyBwDOED5aQrmG4kx+Jap4RJc4F5Ad61FR8njdWgg==";

#[test]
fn sealed_format_is_stable() {
    let sealed: Sealed = serde_json::from_str(&format!("\"{FROZEN}\"")).expect("a sealed text");
    assert_eq!(key().open(&sealed, PLACE).expect("opened").as_slice(), b"hunter2");
    assert_eq!(serde_json::to_string(&sealed).expect("text"), format!("\"{FROZEN}\""));
    assert_eq!(sealed.to_bytes().len(), HEAD_BYTES + 7 + TAG_BYTES);
    assert_eq!(key().id().to_string(), "jxjnt2enfiqnq");
}

#[test]
fn open_errors_are_distinct() {
    let sealed = key().seal(b"hunter2", PLACE);
    let error = |key: &ClusterKey, sealed: &Sealed, place| key.open(sealed, place).expect_err("refused").to_string();
    let other = ClusterKey::from_bytes([8; KEY_BYTES]);
    let ours = key().id();
    let theirs = other.id();
    assert_eq!(error(&other, &sealed, PLACE), format!("it was encrypted with the cluster key {ours}, this node holds {theirs}"));
    let elsewhere = "it was not encrypted for secret/default/db version 4: it belongs to another secret or another version";
    assert_eq!(error(&key(), &sealed, SealContext { version: 4, ..PLACE }), elsewhere);
    assert!(matches!(key().open(&sealed, SealContext { id: "secret/default/d", ..PLACE }), Err(SealError::WrongContext { .. })));
    let damaged = "the encrypted value for secret/default/db version 3 was changed or is damaged";
    let changed = Sealed { nonce: [0; NONCE_LEN], ..sealed.clone() };
    assert_eq!(error(&key(), &changed, PLACE), damaged);
    // Changing the unencrypted context or key id is detected too.
    let moved = Sealed { place: SealContext { version: 4, ..PLACE }.digest(), ..sealed.clone() };
    assert!(matches!(key().open(&moved, SealContext { version: 4, ..PLACE }), Err(SealError::Damaged { .. })));
    let renamed = Sealed { key_id: theirs, ..sealed };
    assert!(matches!(other.open(&renamed, PLACE), Err(SealError::Damaged { .. })));
}

#[test]
fn debug_output_hides_key_and_text() {
    let sealed = key().seal(b"hunter2", PLACE);
    let shown = format!("{:?} {sealed:?}", key());
    assert_eq!(shown, format!("ClusterKey({id}) Sealed(7 bytes with {id})", id = key().id()));
}

#[test]
fn key_survives_file() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("cluster.key");
    let key = ClusterKey::random();
    key.write(&path).expect("written");
    assert_eq!(ClusterKey::read(&path).expect("read"), key);
    let text = std::fs::read_to_string(&path).expect("text");
    for changed in [String::new(), text.replace("key-1", "key-2"), text.replace('\n', "a\n"), text[..40].to_owned()] {
        files::write_private(&path, changed.as_bytes()).expect("written");
        assert!(matches!(ClusterKey::read(&path), Err(SealError::NotAClusterKey { .. })), "{changed}");
    }
}

proptest! {
    #[test]
    fn opens_sealed_text(text: Vec<u8>, id in ".*", version: u64) {
        let place = SealContext { id: &id, version };
        let sealed = key().seal(&text, place);
        let read = Sealed::from_bytes(&sealed.to_bytes()).expect("the layout");
        prop_assert_eq!(&read, &sealed);
        let opened = key().open(&read, place).expect("opened");
        prop_assert_eq!(opened.as_slice(), text.as_slice());
        prop_assert_ne!(key().seal(&text, place), sealed, "never twice the same");
    }

    #[test]
    fn rejects_any_changed_bit(text in prop::collection::vec(any::<u8>(), 0..64), at: prop::sample::Index, bit in 0_u8..8) {
        let mut bytes = key().seal(&text, PLACE).to_bytes();
        let at = at.index(bytes.len());
        bytes[at] ^= 1 << bit;
        let opened = Sealed::from_bytes(&bytes).and_then(|sealed| key().open(&sealed, PLACE));
        prop_assert!(opened.is_err(), "bit {} of byte {}", bit, at);
    }

    #[test]
    fn rejects_truncated_text(text in prop::collection::vec(any::<u8>(), 0..64), at: prop::sample::Index) {
        let bytes = key().seal(&text, PLACE).to_bytes();
        let cut = &bytes[..at.index(bytes.len())];
        prop_assert!(Sealed::from_bytes(cut).and_then(|sealed| key().open(&sealed, PLACE)).is_err());
    }

    #[test]
    fn rejects_arbitrary_bytes(bytes: Vec<u8>) {
        if let Ok(sealed) = Sealed::from_bytes(&bytes) {
            prop_assert_eq!(sealed.to_bytes(), bytes);
            prop_assert!(key().open(&sealed, PLACE).is_err());
        }
    }
}
