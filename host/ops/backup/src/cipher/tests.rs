use super::*;
use age::secrecy::ExposeSecret;

/// The plaintext size of one chunk of an age file, and the size of its tag.
const CHUNK: usize = 64 << 10;
const TAG: usize = 16;

fn secret(key: &[u8]) -> Secret {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, key).unwrap();
    Secret::read(file.path()).unwrap()
}

fn encrypted(secret: &Secret, plain: &[u8]) -> Vec<u8> {
    let mut file = Vec::new();
    encrypt(secret, plain, &mut file).unwrap();
    file
}

fn decrypted(secret: &Secret, file: &[u8]) -> Result<Vec<u8>, CipherError> {
    let mut plain = Vec::new();
    decrypt(secret, file)?
        .read_to_end(&mut plain)
        .map_err(|error| error.downcast::<CipherError>().unwrap())?;
    Ok(plain)
}

#[test]
fn wrong_key_truncation_and_flipped_bytes_are_rejected() {
    let (key, plain) = (secret(&[b'k'; 44]), vec![7; CHUNK + 5]);
    let file = encrypted(&key, &plain);
    assert!(file.starts_with(b"age-encryption.org/v1\n-> scrypt "));
    assert_eq!(decrypted(&key, &file).unwrap(), plain);
    assert!(matches!(decrypted(&secret(&[b'o'; 44]), &file), Err(CipherError::WrongKey)));
    let last_chunk = file.len() - 5 - TAG;
    let payload = last_chunk - CHUNK - TAG;
    for length in [0, 30, payload - 1, payload, payload + 1, last_chunk, file.len() - 1] {
        assert!(matches!(decrypted(&key, &file[..length]), Err(CipherError::Damaged)), "{length}");
    }
    // The version, the salt, the wrapped key, the header's MAC, the nonce and both chunks.
    for at in [20, 40, 70, 120, payload - 1, payload, last_chunk, file.len() - 1] {
        let mut changed = file.clone();
        changed[at] ^= 1;
        assert!(decrypted(&key, &changed).is_err(), "{at}");
    }
    assert!(matches!(decrypted(&key, &[&*file, b"x"].concat()), Err(CipherError::Damaged)));
}

#[test]
fn passphrases_never_change() {
    let passphrase = |key: &[u8]| secret(key).passphrase().expose_secret().to_owned();
    let line = "one line of printable text, with spaces";
    assert_eq!(passphrase(format!("\u{feff} {line}\r\n").as_bytes()), line);
    // The expected values are from `tr -d ' \t\n\f\r' | sha256sum`.
    let two_lines = "3eb1bd439947eb762998e566ccc2e099c791118b2f40579cc4f7da2b5061b7f9";
    assert_eq!(passphrase(b"0123456789abcdef\n0123456789abcdef\n"), two_lines);
    assert_eq!(passphrase(b"0123456789abcdef\r\n0123456789abcdef"), two_lines);
    assert_eq!(
        passphrase(&(0..=255).collect::<Vec<u8>>()),
        "5e77428cb5ef39b3d4c2f260ce54ca5bad7cb239ae7236d31a391b7543dff4ff"
    );
    assert_eq!(passphrase(&[b'k'; 1001]), "d193107a563f3441799718034b0095d9809631fb551264670ebfa58d90be80fa");
}

#[test]
fn public_keys_and_expensive_headers_are_rejected() {
    let key = secret(&[b'k'; 44]);
    let to_recipient = include_bytes!("../../testdata/to-recipient.age");
    assert!(matches!(decrypted(&key, to_recipient), Err(CipherError::NotPassphrase)));
    let recipient = secret(b"age1242jmphqk30aavj7nw55heyhdyf6wc0vy6nuxr8k4k7wpaltm9tq22znxy\n");
    assert!(matches!(encrypt(&recipient, io::empty(), io::sink()), Err(CipherError::PublicKey)));
    let file = encrypted(&key, b"");
    let at = file.windows(3).position(|window| window == b" 2\n").unwrap();
    let expensive = [&file[..at], b" 30\n", &file[at + 3..]].concat();
    assert!(matches!(decrypted(&key, &expensive), Err(CipherError::WorkFactor(30))));
    let endless = AGE_MAGIC.chain(&b"v1\n-> scrypt "[..]).chain(io::repeat(b'A'));
    assert!(matches!(decrypt(&key, endless), Err(CipherError::Damaged)));
}
