//! Channel binding: the authentication proves which certificate the client has seen
//! (`tls-server-end-point` in RFC 5929).

use sha2::{Digest, Sha256, Sha384, Sha512};
use tokio_rustls::rustls::pki_types::alg_id;

/// The hash of a certificate in DER, by the hash function of its signature. `None` if the signature
/// has none, as with Ed25519: the server cannot bind to such a certificate either.
pub(super) fn end_point(certificate: &[u8]) -> Option<Vec<u8>> {
    let (content, _) = sequence(certificate)?;
    let (_signed, rest) = sequence(content)?;
    let (algorithm, _) = sequence(rest)?;
    let hashes: [(Hash, _); 3] = [
        (hash::<Sha256>, [alg_id::ECDSA_SHA256, alg_id::RSA_PKCS1_SHA256, alg_id::RSA_PSS_SHA256]),
        (hash::<Sha384>, [alg_id::ECDSA_SHA384, alg_id::RSA_PKCS1_SHA384, alg_id::RSA_PSS_SHA384]),
        (hash::<Sha512>, [alg_id::ECDSA_SHA512, alg_id::RSA_PKCS1_SHA512, alg_id::RSA_PSS_SHA512]),
    ];
    let (hash, _) = hashes.iter().find(|(_, ids)| ids.iter().any(|id| id.as_ref() == algorithm))?;
    Some(hash(certificate))
}

type Hash = fn(&[u8]) -> Vec<u8>;

fn hash<D: Digest>(bytes: &[u8]) -> Vec<u8> {
    D::digest(bytes).to_vec()
}

/// Splits off the content of the DER sequence at the start of `bytes`.
fn sequence(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let [0x30, first, rest @ ..] = bytes else { return None };
    if *first < 0x80 {
        return rest.split_at_checked(usize::from(*first));
    }
    let (digits, rest) = rest.split_at_checked(usize::from(first - 0x80))?;
    let shift = |length: usize, digit: &u8| Some(length.checked_mul(256)? + usize::from(*digit));
    rest.split_at_checked(digits.iter().try_fold(0, shift)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wrapped(content: &[u8]) -> Vec<u8> {
        let length = u16::try_from(content.len()).unwrap().to_be_bytes();
        let header: &[u8] = if content.len() < 0x80 {
            &[0x30, length[1]]
        } else {
            &[0x30, 0x82, length[0], length[1]]
        };
        [header, content].concat()
    }

    #[test]
    fn the_hash_is_that_of_the_signature() {
        for (algorithm, length) in [
            (alg_id::RSA_PKCS1_SHA256, Some(32)),
            (alg_id::ECDSA_SHA384, Some(48)),
            (alg_id::RSA_PSS_SHA512, Some(64)),
            (alg_id::ED25519, None),
        ] {
            let certificate = wrapped(&[wrapped(&[7; 300]), wrapped(algorithm.as_ref())].concat());
            assert_eq!(end_point(&certificate).map(|hash| hash.len()), length);
            assert!((0..certificate.len()).all(|cut| end_point(&certificate[..cut]).is_none()));
        }
    }
}
