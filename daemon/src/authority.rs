//! The cluster's own certificate authority: makes its key, issues certificates with it, and reads what certificates say.
//!
//! Texts are PEM; where they are kept is the caller's affair. Keys are ECDSA on P-256, which everything speaks.

use std::fmt;
use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams,
    CertificateSigningRequestParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod,
    KeyPair, KeyUsagePurpose, PublicKeyData, RevokedCertParams, SerialNumber, SubjectPublicKeyInfo,
};
use time::OffsetDateTime;
use x509_parser::extensions::GeneralName;
use x509_parser::pem::Pem;

use crate::Clock;

/// A certificate is good from a little before it is made: clocks differ.
const BACKDATED: Duration = Duration::from_secs(3600);

/// The attribute `serialNumber` of a name (X.520).
const SERIAL_NUMBER: [u64; 4] = [2, 5, 4, 5];

/// The first and last line of the list of what a CA has revoked.
const LIST: (&str, &str) = ("-----BEGIN X509 CRL-----", "-----END X509 CRL-----\n");

/// A list counts until there is a newer one, whatever it says; the format wants a date.
const LIST_GOOD_FOR: Duration = Duration::from_secs(3650 * 24 * 3600);

/// Why no certificate was made or understood.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct AuthorityError(String);

impl From<rcgen::Error> for AuthorityError {
    fn from(error: rcgen::Error) -> Self {
        Self(error.to_string())
    }
}

/// A certificate and the key that goes with it.
#[derive(Clone)]
pub struct Issued {
    /// For everybody.
    pub certificate: String,
    /// For its owner alone.
    pub key: String,
}

impl fmt::Debug for Issued {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Issued")
    }
}

/// An authority that can issue.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
}

impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Authority")
    }
}

impl Authority {
    /// A new one: its certificate and key.
    pub fn create(name: &str, good_for: Duration, clock: &Clock) -> Result<Issued, AuthorityError> {
        let params = authority_params(name, good_for, clock)?;
        let key = KeyPair::generate()?;
        Ok(Issued {
            certificate: params.self_signed(&key)?.pem(),
            key: key.serialize_pem(),
        })
    }

    /// A new authority, and a second certificate for it that this one has signed.
    pub fn create_successor(
        &self,
        name: &str,
        good_for: Duration,
        clock: &Clock,
    ) -> Result<(Issued, String), AuthorityError> {
        let mut params = authority_params(name, good_for, clock)?;
        let key = KeyPair::generate()?;
        let successor = Issued {
            certificate: params.self_signed(&key)?.pem(),
            key: key.serialize_pem(),
        };
        params.use_authority_key_identifier_extension = true;
        Ok((successor, params.signed_by(&key, &self.issuer)?.pem()))
    }

    /// The one that [`Authority::create`] made.
    pub fn load(certificate: &str, key: &str) -> Result<Self, AuthorityError> {
        let key = KeyPair::from_pem(key)?;
        let issuer = Issuer::from_ca_cert_pem(certificate, key)?;
        Ok(Self { issuer })
    }

    /// A certificate for `name` that is good for these DNS names and addresses, to listen and to connect with.
    pub fn issue(
        &self,
        name: &str,
        alternatives: Vec<String>,
        good_for: Duration,
        clock: &Clock,
    ) -> Result<Issued, AuthorityError> {
        let key = KeyPair::generate()?;
        let public_key = key.subject_public_key_info();
        Ok(Issued {
            certificate: self.certify(&public_key, name, alternatives, good_for, clock)?,
            key: key.serialize_pem(),
        })
    }

    /// The same for a key that its owner keeps. `public_key` is a `SubjectPublicKeyInfo` in DER form.
    pub fn certify(
        &self,
        public_key: &[u8],
        name: &str,
        alternatives: Vec<String>,
        good_for: Duration,
        clock: &Clock,
    ) -> Result<String, AuthorityError> {
        let mut params = params(name, good_for, clock)?;
        // The default derives from the key, and browsers refuse a serial number that is used twice.
        params.serial_number = Some(SerialNumber::from(rand::random::<u64>()));
        params.subject_alt_names = CertificateParams::new(alternatives)?.subject_alt_names;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        let key = SubjectPublicKeyInfo::from_der(public_key)?;
        Ok(params.signed_by(&key, &self.issuer)?.pem())
    }

    /// The text of the CA's file with `certificate` on the list of what is revoked. The list stands behind the CA's certificate, so
    /// that whoever has the one has the other.
    pub fn revoke(
        &self,
        file: &str,
        certificate: &[u8],
        clock: &Clock,
    ) -> Result<String, AuthorityError> {
        let unreadable = |error: &dyn fmt::Display| AuthorityError(error.to_string());
        let (own, block) = (first_block(file.as_bytes())?, first_block(certificate)?);
        let own = own.parse_x509().map_err(|error| unreadable(&error))?;
        let certificate = block.parse_x509().map_err(|error| unreadable(&error))?;
        certificate
            .verify_signature(Some(own.public_key()))
            .map_err(|_| AuthorityError("this CA has not issued it".to_owned()))?;
        let now = date(clock)?;
        let mut revoked_certs = revoked(file)?;
        let serial_number = SerialNumber::from(certificate.serial.to_bytes_be());
        if !revoked_certs
            .iter()
            .any(|known| known.serial_number == serial_number)
        {
            revoked_certs.push(revocation(serial_number, now));
        }
        let list = CertificateRevocationListParams {
            this_update: now,
            next_update: now + LIST_GOOD_FOR,
            crl_number: SerialNumber::from(revoked_certs.len() as u64),
            issuing_distribution_point: None,
            revoked_certs,
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let list = list.signed_by(&self.issuer)?.pem()?;
        Ok(without_list(file) + &list)
    }
}

fn authority_params(
    name: &str,
    good_for: Duration,
    clock: &Clock,
) -> Result<CertificateParams, AuthorityError> {
    let mut params = params(name, good_for, clock)?;
    // What is revoked is looked up by the name of the CA: a later one must not be taken for this one.
    let serial = DnType::CustomDnType(SERIAL_NUMBER.to_vec());
    params
        .distinguished_name
        .push(serial, clock.now_ns().to_string());
    // It may have to sign its successor.
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params)
}

/// A new private key.
pub fn generate_key() -> Result<String, AuthorityError> {
    Ok(KeyPair::generate()?.serialize_pem())
}

/// A certificate request in DER form, which shows that its sender has this private key.
pub fn request(key: &str) -> Result<Vec<u8>, AuthorityError> {
    let request = CertificateParams::default().serialize_request(&KeyPair::from_pem(key)?)?;
    Ok(request.der().to_vec())
}

/// The public key of a certificate request whose signature is right.
pub fn requested_key(request: &[u8]) -> Result<Vec<u8>, AuthorityError> {
    let request = CertificateSigningRequestParams::from_der(&request.into())?;
    Ok(request.public_key.subject_public_key_info())
}

/// The CA among the certificates in `authorities` that has signed the first one in `certificate`.
/// Dates are not checked.
pub fn find_issuer(certificate: &[u8], authorities: &[u8]) -> Option<Description> {
    let block = first_block(certificate).ok()?;
    let certificate = block.parse_x509().ok()?;
    let mut authorities = Pem::iter_from_buffer(authorities).map_while(Result::ok);
    let issuer = authorities.find(|block| {
        (block.parse_x509())
            .is_ok_and(|it| certificate.verify_signature(Some(it.public_key())).is_ok())
    })?;
    describe_block(&issuer).ok()
}

fn revocation(serial_number: SerialNumber, revocation_time: OffsetDateTime) -> RevokedCertParams {
    RevokedCertParams {
        serial_number,
        revocation_time,
        reason_code: None,
        invalidity_date: None,
    }
}

/// What the list in a CA's file says.
fn revoked(file: &str) -> Result<Vec<RevokedCertParams>, AuthorityError> {
    let bad =
        |error: &dyn fmt::Display| AuthorityError(format!("certificate revocation list: {error}"));
    let mut all = Vec::new();
    for block in Pem::iter_from_buffer(file.as_bytes()) {
        let block = block.map_err(|error| bad(&error))?;
        if block.label != "X509 CRL" {
            continue;
        }
        let (_, list) =
            x509_parser::parse_x509_crl(&block.contents).map_err(|error| bad(&error))?;
        all.extend(list.iter_revoked_certificates().map(|one| {
            let serial = SerialNumber::from(one.serial().to_bytes_be());
            revocation(serial, one.revocation_date.to_datetime())
        }));
    }
    Ok(all)
}

fn without_list(file: &str) -> String {
    let (first, last) = LIST;
    let Some((before, rest)) = file.split_once(first) else {
        return file.to_owned();
    };
    let after = rest.split_once(last).map_or("", |(_, after)| after);
    format!("{before}{after}")
}

fn date(clock: &Clock) -> Result<OffsetDateTime, AuthorityError> {
    OffsetDateTime::from_unix_timestamp_nanos(i128::from(clock.now_ns()))
        .map_err(|error| AuthorityError(format!("the system clock: {error}")))
}

fn first_block(pem: &[u8]) -> Result<Pem, AuthorityError> {
    let (_, block) = x509_parser::pem::parse_x509_pem(pem)
        .map_err(|error| AuthorityError(format!("not a certificate in PEM form: {error}")))?;
    Ok(block)
}

fn params(
    name: &str,
    good_for: Duration,
    clock: &Clock,
) -> Result<CertificateParams, AuthorityError> {
    let mut params = CertificateParams::default();
    params.distinguished_name.remove(DnType::CommonName);
    params.distinguished_name.push(DnType::CommonName, name);
    let now = date(clock)?;
    params.not_before = now - BACKDATED;
    params.not_after = now + good_for;
    Ok(params)
}

/// What a certificate says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Description {
    /// Whom it is about.
    pub subject: String,
    /// Who says so.
    pub issuer: String,
    /// DNS names and addresses, in its order.
    pub names: Vec<String>,
    /// Seconds since 1970.
    pub good_from_secs: i64,
    /// Seconds since 1970.
    pub good_until_secs: i64,
    /// True for an authority's.
    pub is_authority: bool,
    /// The subject's common name.
    pub name: String,
    /// Its `SubjectPublicKeyInfo`, in DER form.
    pub public_key: Vec<u8>,
}

impl Description {
    /// When this share of its lifetime has passed, in milliseconds since 1970. The lifetime of one
    /// that [`Authority`] has issued starts at its issue.
    pub fn time_ms_at(&self, share: f64) -> u64 {
        let issued = self.good_from_secs as f64 + BACKDATED.as_secs_f64();
        ((issued + (self.good_until_secs as f64 - issued) * share) * 1000.0) as u64
    }
}

/// Reads the first certificate in a PEM text.
pub fn describe(pem: &[u8]) -> Result<Description, AuthorityError> {
    describe_block(&first_block(pem)?)
}

fn describe_block(block: &Pem) -> Result<Description, AuthorityError> {
    let certificate = block
        .parse_x509()
        .map_err(|error| AuthorityError(format!("not a certificate: {error}")))?;
    let name = certificate
        .subject()
        .iter_common_name()
        .find_map(|it| it.as_str().ok());
    let alternatives = certificate
        .subject_alternative_name()
        .map_err(|error| AuthorityError(format!("names in the certificate: {error}")))?;
    let names = alternatives.map_or_else(Vec::new, |extension| {
        let names = extension.value.general_names.iter();
        names.filter_map(name_text).collect()
    });
    Ok(Description {
        subject: certificate.subject().to_string(),
        issuer: certificate.issuer().to_string(),
        names,
        good_from_secs: certificate.validity().not_before.timestamp(),
        good_until_secs: certificate.validity().not_after.timestamp(),
        is_authority: certificate.is_ca(),
        name: name.unwrap_or_default().to_owned(),
        public_key: certificate.public_key().raw.to_vec(),
    })
}

fn name_text(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => match bytes.len() {
            4 => <[u8; 4]>::try_from(*bytes)
                .ok()
                .map(|bytes| std::net::Ipv4Addr::from(bytes).to_string()),
            _ => <[u8; 16]>::try_from(*bytes)
                .ok()
                .map(|bytes| std::net::Ipv6Addr::from(bytes).to_string()),
        },
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Authority, Issued, describe, revoked, without_list};
    use crate::Clock;

    const DAY: Duration = Duration::from_secs(24 * 3600);

    #[test]
    fn what_is_issued_says_what_was_asked_for() {
        let clock = Clock::system();
        let root = Authority::create("Cairn CA x", 3650 * DAY, &clock).unwrap();
        let authority = Authority::load(&root.certificate, &root.key).unwrap();
        let names = ["nn1.example", "10.0.0.1", "::1"]
            .map(str::to_owned)
            .to_vec();
        let issued = authority
            .issue("nn1", names.clone(), 90 * DAY, &clock)
            .unwrap();
        let said = describe(issued.certificate.as_bytes()).unwrap();
        assert_eq!(said.names, names);
        assert_eq!(said.subject, "CN=nn1");
        assert!(said.issuer.contains("CN=Cairn CA x"), "{}", said.issuer);
        assert!(!said.is_authority);
        let now = i64::try_from(clock.now_ns() / 1_000_000_000).unwrap();
        assert!(said.good_from_secs < now);
        assert!((said.good_until_secs - now - 90 * 86_400).abs() < 60);
        assert!(describe(root.certificate.as_bytes()).unwrap().is_authority);
        assert!(!format!("{issued:?}").contains("PRIVATE"));
    }

    #[test]
    fn the_list_of_the_revoked_grows_behind_the_certificate_of_the_ca() {
        let clock = Clock::system();
        let root = Authority::create("x", DAY, &clock).unwrap();
        let authority = Authority::load(&root.certificate, &root.key).unwrap();
        let issue = |authority: &Authority| {
            let issued = authority.issue("n", vec!["n".to_owned()], DAY, &clock);
            issued.unwrap().certificate
        };
        let mut file = root.certificate.clone();
        let (first, second) = (issue(&authority), issue(&authority));
        for (certificate, count) in [(&first, 1), (&second, 2), (&first, 2)] {
            file = authority
                .revoke(&file, certificate.as_bytes(), &clock)
                .unwrap();
            assert_eq!(revoked(&file).unwrap().len(), count);
        }
        assert_eq!(without_list(&file), root.certificate);
        assert!(Authority::load(&file, &root.key).is_ok());
        // It calls itself the same, and has another name nevertheless: a list of one CA says nothing of what the other has issued.
        let other = Authority::create("x", DAY, &clock).unwrap();
        let subject = |issued: &Issued| describe(issued.certificate.as_bytes()).unwrap().subject;
        assert_ne!(subject(&root), subject(&other));
        let foreign = issue(&Authority::load(&other.certificate, &other.key).unwrap());
        let refused = authority.revoke(&file, foreign.as_bytes(), &clock);
        assert_eq!(
            refused.unwrap_err().to_string(),
            "this CA has not issued it"
        );
    }

    #[test]
    fn another_authoritys_key_is_noticed_as_no_key() {
        let root = Authority::create("x", DAY, &Clock::system()).unwrap();
        assert!(Authority::load(&root.certificate, "nothing").is_err());
        assert!(Authority::load("nothing", &root.key).is_err());
        assert!(describe(b"nothing").is_err());
    }
}
