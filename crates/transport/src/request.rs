//! Certificate requests (PKCS#10). The signature proves that the requester has the key. Names in a request are ignored:
//! the authority assigns them.

use ring::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};
use x509_parser::{certification_request::X509CertificationRequest, oid_registry::OID_SIG_ECDSA_WITH_SHA256, prelude::FromDer as _};

use crate::{
    key::{INFO_PREFIX, KeyPair, POINT_BYTES, PublicKey},
    limits::REQUEST_BYTES_MAX,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    #[error("the certificate request cannot be read: it is not a PKCS#10 request in DER")]
    Malformed,
    /// Not a P-256 key.
    #[error("the certificate request does not use P-256 with SHA-256")]
    Key,
    /// The requester does not have the key.
    #[error("the certificate request is not signed with the key that it contains")]
    Signature,
}

impl KeyPair {
    /// A certificate request for this key, PKCS#10 in DER.
    pub fn request(&self) -> Vec<u8> {
        let mut parameters = rcgen::CertificateParams::default();
        // The authority ignores the names.
        parameters.distinguished_name = rcgen::DistinguishedName::new();
        let request = parameters.serialize_request(self);
        request.expect("a request without names is always well formed").der().to_vec()
    }
}

impl PublicKey {
    /// The key of a certificate request (PKCS#10 in DER), after verifying that the requester has it.
    pub fn from_request(der: &[u8]) -> Result<Self, RequestError> {
        if der.len() > REQUEST_BYTES_MAX {
            return Err(RequestError::Malformed);
        }
        let Ok(([], request)) = X509CertificationRequest::from_der(der) else { return Err(RequestError::Malformed) };
        let signed = &request.certification_request_info;
        let point = signed.subject_pki.raw.strip_prefix(&INFO_PREFIX).ok_or(RequestError::Key)?;
        let point: [u8; POINT_BYTES] = point.try_into().map_err(|_| RequestError::Key)?;
        if request.signature_algorithm.algorithm != OID_SIG_ECDSA_WITH_SHA256 {
            return Err(RequestError::Key);
        }
        let key = UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, point);
        key.verify(signed.raw, &request.signature_value.data).map_err(|_| RequestError::Signature)?;
        Ok(Self::from_point(point))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn reads_key_from_request() {
        let key = KeyPair::generate();
        assert_eq!(PublicKey::from_request(&key.request()), Ok(key.public()));
    }

    #[test]
    fn ignores_names_in_request() {
        let key = KeyPair::generate();
        let parameters = rcgen::CertificateParams::new(vec!["node-1.server.x.shoal.internal".to_owned()]).expect("a name");
        let request = parameters.serialize_request(&key).expect("a request");
        assert_eq!(PublicKey::from_request(request.der()), Ok(key.public()));
    }

    #[test]
    fn rejects_signature_of_other_key() {
        let mine = KeyPair::generate();
        let other = KeyPair::generate();
        let mut request = mine.request();
        let at = request.windows(POINT_BYTES).position(|window| window == mine.public().point()).expect("the key is in it");
        request[at..at + POINT_BYTES].copy_from_slice(other.public().point());
        assert_eq!(PublicKey::from_request(&request), Err(RequestError::Signature));
    }

    #[test]
    fn rejects_other_key_types() {
        for algorithm in [&rcgen::PKCS_ED25519, &rcgen::PKCS_ECDSA_P384_SHA384] {
            let key = rcgen::KeyPair::generate_for(algorithm).expect("a key");
            let request = rcgen::CertificateParams::default().serialize_request(&key).expect("a request");
            assert_eq!(PublicKey::from_request(request.der()), Err(RequestError::Key));
        }
    }

    #[test]
    fn rejects_truncated_request() {
        let request = KeyPair::generate().request();
        for length in 0..request.len() {
            assert_eq!(PublicKey::from_request(&request[..length]), Err(RequestError::Malformed), "cut at {length}");
        }
        assert_eq!(PublicKey::from_request(&[request.as_slice(), &[0]].concat()), Err(RequestError::Malformed));
        assert_eq!(PublicKey::from_request(&vec![0x30; REQUEST_BYTES_MAX + 1]), Err(RequestError::Malformed));
    }

    proptest! {
        /// The parser ignores some bits of the headers outside the signed part.
        #[test]
        fn rejects_change_of_signed_part(at in any::<prop::sample::Index>(), bit in 0_u8..8) {
            let key = KeyPair::generate();
            let mut request = key.request();
            let signed = X509CertificationRequest::from_der(&request).expect("a request").1.certification_request_info.raw;
            let start = request.windows(signed.len()).position(|window| window == signed).expect("a part of the request");
            let at = start + at.index(signed.len());
            request[at] ^= 1 << bit;
            prop_assert!(PublicKey::from_request(&request).is_err(), "bit {} of byte {}", bit, at);
        }

        #[test]
        fn rejects_arbitrary_bytes(bytes: Vec<u8>) {
            prop_assert!(PublicKey::from_request(&bytes).is_err());
        }
    }
}
