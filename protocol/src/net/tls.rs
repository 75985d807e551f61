//! TLS between our processes and towards clients, with certificates of the cluster's own CA.
//!
//! A node's certificate names its hosts and, as further DNS names under a domain that nobody can register, its roles. Whoever
//! listens shows a certificate; whoever connects as a namenode or datanode, too. A client shows none and proves itself otherwise.
//! The handshake needs randomness and a date of its own: the simulator has no TLS.

use std::fmt;
use std::io;
use std::sync::{Arc, PoisonError, RwLock};

use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer, ServerName};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{AlertDescription, ClientConfig, RootCertStore, ServerConfig};
use tokio::sync::watch;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use super::enrolment::{Anchor, EnrolmentVerifier};
use super::read_ahead::ReadAhead;
use super::{Openness, Stream, TcpStream};
use crate::join_token::{Fingerprint, machine_id};
use crate::{ErrorCode, Failure};

/// The first byte of every TLS connection; none of our frames and no HTTP request starts with it.
const HANDSHAKE_RECORD: u8 = 0x16;

/// Most encrypted bytes that wait for one system call. They are freed once they are sent.
const SEND_BYTES_MAX: usize = 256 << 10;

/// What a certificate entitles its owner to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Keeps metadata and instructs datanodes.
    Namenode,
    /// Keeps replicas.
    Datanode,
    /// A person or tool that acts as the superuser, and in anybody's name.
    Operator,
    /// A node that serves S3: it may fetch the secrets of S3 keys, and act as their users.
    S3,
    /// A machine that has joined: it may obtain tokens for its local users.
    Machine,
    /// With `Machine`: its root is the cluster's superuser.
    Superuser,
    /// With `Machine`: it has a scope, so it gets no tokens where the record of that is missing.
    Scoped,
}

impl Role {
    /// Every role.
    pub const ALL: [Role; 7] = [
        Role::Namenode,
        Role::Datanode,
        Role::Operator,
        Role::S3,
        Role::Machine,
        Role::Superuser,
        Role::Scoped,
    ];

    /// As hellos and people say it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Namenode => "namenode",
            Self::Datanode => "datanode",
            Self::Operator => "operator",
            Self::S3 => "s3",
            Self::Machine => "machine",
            Self::Superuser => "superuser",
            Self::Scoped => "scoped",
        }
    }

    /// The role with this name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|role| role.name() == name)
    }

    /// The DNS name by which a certificate states the role.
    pub fn dns_name(self) -> &'static str {
        match self {
            Self::Namenode => "namenode.role.cairn.internal",
            Self::Datanode => "datanode.role.cairn.internal",
            Self::Operator => "operator.role.cairn.internal",
            Self::S3 => "s3.role.cairn.internal",
            Self::Machine => "machine.role.cairn.internal",
            Self::Superuser => "superuser.role.cairn.internal",
            Self::Scoped => "scoped.role.cairn.internal",
        }
    }
}

/// The roles that a certificate states.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Roles(u8);

impl Roles {
    /// True if `role` is among them.
    pub fn contains(self, role: Role) -> bool {
        self.0 & (1 << role as u8) != 0
    }

    /// The roles, in the order of [`Role::ALL`].
    pub fn iter(self) -> impl Iterator<Item = Role> {
        Role::ALL.into_iter().filter(move |&it| self.contains(it))
    }

    /// One bit for each role, in that order, as messages and join tokens have them.
    pub fn bits(self) -> u8 {
        self.0
    }

    /// The inverse of [`Roles::bits`].
    pub fn from_bits(bits: u32) -> Self {
        Self(bits as u8).iter().collect()
    }

    fn of(certificate: &CertificateDer<'_>) -> Self {
        let Ok(parsed) = ParsedCertificate::try_from(certificate) else {
            return Self::default();
        };
        let stated = |role: &Role| {
            ServerName::try_from(role.dns_name())
                .is_ok_and(|name| verify_server_name(&parsed, &name).is_ok())
        };
        let bits = Role::ALL.into_iter().filter(stated);
        Self(bits.fold(0, |all, role| all | 1 << role as u8))
    }
}

impl FromIterator<Role> for Roles {
    fn from_iter<T: IntoIterator<Item = Role>>(roles: T) -> Self {
        Self(roles.into_iter().fold(0, |all, role| all | 1 << role as u8))
    }
}

/// What is known of the other end of a connection besides its own words.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proof {
    /// Nothing: the connection is in the clear, and its words are believed.
    Clear,
    /// The kernel reports this uid for it, which is neither root's nor that of this process.
    Local(u32),
    /// Nothing: the connection is under TLS without a certificate of the other end. Its words are not believed.
    Anonymous,
    /// The roles in its certificate.
    Certified(Roles),
}

impl Proof {
    /// True if the other end may act in `role`.
    pub fn allows(self, role: Role) -> bool {
        match self {
            Self::Clear => true,
            Self::Local(_) | Self::Anonymous => false,
            Self::Certified(roles) => roles.contains(role),
        }
    }

    /// True if the other end has a certificate that states `role`.
    pub fn certifies(self, role: Role) -> bool {
        matches!(self, Self::Certified(roles) if roles.contains(role))
    }

    /// True if the connection is under TLS.
    pub fn is_encrypted(self) -> bool {
        matches!(self, Self::Anonymous | Self::Certified(_))
    }
}

/// What the other end of a connection has shown. Cheap to clone.
#[derive(Clone, PartialEq, Eq)]
pub struct Certificate {
    der: Arc<CertificateDer<'static>>,
    machine: u64,
}

impl fmt::Debug for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Certificate")
    }
}

impl Certificate {
    pub(super) fn of(certificates: Option<&[CertificateDer<'_>]>) -> Option<Self> {
        let own = certificates?.first()?;
        let key = ParsedCertificate::try_from(own)
            .ok()?
            .subject_public_key_info();
        Some(Self {
            der: Arc::new(own.clone().into_owned()),
            machine: machine_id(&key),
        })
    }

    /// The id of the machine that has its key. It means something only with [`Role::Machine`].
    pub fn machine(&self) -> u64 {
        self.machine
    }

    /// True if whoever connects to this `host:port` takes it for the certificate of that host.
    pub fn names(&self, address: &str) -> bool {
        let name = ServerName::try_from(host_of(address));
        let parsed = ParsedCertificate::try_from(&*self.der);
        matches!((name, parsed), (Ok(name), Ok(parsed)) if verify_server_name(&parsed, &name).is_ok())
    }
}

/// Why TLS could not be set up.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TlsError {
    /// No certificate in the text, or one that cannot be read.
    #[error("not a certificate in PEM form: {0}")]
    Certificate(String),
    /// No private key in the text, or one that cannot be read.
    #[error("not a private key in PEM form: {0}")]
    Key(String),
    /// Certificate and key do not belong together, or are of a kind that is not supported.
    #[error("certificate and key: {0}")]
    Identity(String),
    /// The CA's certificate is not one that can be trusted.
    #[error("certificate of the CA: {0}")]
    Authority(String),
}

/// Whom a process trusts, and what it shows. Cheap to clone; clones share what [`Tls::renew`] changes.
#[derive(Clone)]
pub struct Tls {
    /// Held for a look.
    current: Arc<RwLock<Configs>>,
    /// What HTTP ports show instead of the node's certificate. Held for a look.
    site: Arc<RwLock<Option<Arc<ServerConfig>>>>,
    openness: watch::Sender<Openness>,
}

#[derive(Clone)]
struct Configs {
    dial: Arc<ClientConfig>,
    /// Asks for certificates; absent in a process that has none of its own and cannot listen.
    rpc: Option<Arc<ServerConfig>>,
    /// Asks for none.
    http: Option<Arc<ServerConfig>>,
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Tls")
    }
}

impl Tls {
    /// Trusts certificates of `ca`, shows none. All texts are PEM.
    pub fn client(ca: &[u8]) -> Result<Self, TlsError> {
        Self::new(ca, None)
    }

    /// Trusts certificates of `ca`, and shows its own.
    pub fn node(ca: &[u8], certificate: &[u8], key: &[u8]) -> Result<Self, TlsError> {
        Self::new(ca, Some((certificate, key)))
    }

    /// Trusts certificates of `ca`, and shows its own, with the key that goes with it, if there is one.
    pub fn new(ca: &[u8], own: Option<(&[u8], &[u8])>) -> Result<Self, TlsError> {
        Ok(Self::of(Configs::new(ca, own)?))
    }

    /// For a machine that joins: trusts only the CA that its token names.
    pub fn for_join(authority: Fingerprint) -> Result<Self, TlsError> {
        Ok(Self::of(Configs::for_enrolment(Anchor::Join(authority))?))
    }

    /// For the renewal of a machine's certificate: trusts `ca`, and accepts an expired certificate.
    pub fn for_renewal(ca: &[u8]) -> Result<Self, TlsError> {
        Ok(Self::of(Configs::for_enrolment(Anchor::Renewal(roots(
            ca,
        )?))?))
    }

    fn of(configs: Configs) -> Self {
        Self {
            current: Arc::new(RwLock::new(configs)),
            site: Arc::default(),
            openness: watch::Sender::new(Openness::Closed),
        }
    }

    /// The same for a cluster that is still being secured.
    #[must_use]
    pub fn with_openness(self, openness: Openness) -> Self {
        Self {
            openness: watch::Sender::new(openness),
            ..self
        }
    }

    /// Which connections without TLS are still allowed.
    pub fn openness(&self) -> Openness {
        *self.openness.borrow()
    }

    /// Lowers the openness to this, unless it is lower already.
    pub fn restrict(&self, openness: Openness) {
        self.openness
            .send_if_modified(|it| std::mem::replace(it, openness.min(*it)) > openness);
    }

    /// Returns once no connection without TLS is allowed. Cancel-safe.
    pub async fn closed(&self) {
        let mut openness = self.openness.subscribe();
        // This holds the sender, so the wait cannot fail.
        let _ = openness.wait_for(|it| *it == Openness::Closed).await;
    }

    /// Connections from now on use what `newer` has.
    pub fn renew(&self, newer: &Tls) {
        let configs = newer.configs();
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = configs;
        self.restrict(newer.openness());
    }

    /// Makes HTTP ports show a certificate of another CA. Both texts are PEM.
    pub fn use_for_http(&self, certificate: &[u8], key: &[u8]) -> Result<(), TlsError> {
        let config = Configs::new(certificate, Some((certificate, key)))?.http;
        *self.site.write().unwrap_or_else(PoisonError::into_inner) = config;
        Ok(())
    }

    fn configs(&self) -> Configs {
        // It is replaced as a whole, so a poisoned lock is as good as any.
        let current = self.current.read().unwrap_or_else(PoisonError::into_inner);
        current.clone()
    }

    /// The caller's side of the handshake with the process at `address`, whose certificate must name that host.
    pub async fn connect(
        &self,
        address: &str,
        stream: TcpStream,
    ) -> Result<(Stream, Proof), Failure> {
        self.connect_if_spoken(address, stream).await?.ok_or_else(|| {
            let message = format!(
                "{address} does not speak TLS: it runs without auth = \"tokens\", and here a CA is set (`--ca`, CAIRN_CA or `ca` in [security])"
            );
            Failure::new(ErrorCode::Unauthenticated, message)
        })
    }

    /// The same, with `None` if the other end has replied without TLS.
    pub(crate) async fn connect_if_spoken(
        &self,
        address: &str,
        stream: TcpStream,
    ) -> Result<Option<(Stream, Proof)>, Failure> {
        let host = host_of(address);
        let name = ServerName::try_from(host.to_owned()).map_err(|_| {
            let message = format!("{address}: `{host}` is not a host name");
            Failure::new(ErrorCode::InvalidArgument, message)
        })?;
        let connector = TlsConnector::from(self.configs().dial);
        let mut stream = match connector.connect(name, ReadAhead::new(stream)).await {
            Ok(stream) => stream,
            Err(error) if matches!(tls_error(&error), Some(rustls::Error::InvalidMessage(_))) => {
                return Ok(None);
            }
            Err(error) => return Err(explain(address, &error)),
        };
        stream.get_mut().1.set_buffer_limit(Some(SEND_BYTES_MAX));
        let proof = proof(stream.get_ref().1.peer_certificates());
        Ok(Some((
            Stream::Tls(Box::new(TlsStream::Client(stream))),
            proof,
        )))
    }

    /// The listener's side of the handshake for our own protocol. Whoever has no certificate is [`Proof::Anonymous`].
    pub async fn accept(&self, stream: TcpStream) -> io::Result<(Stream, Proof)> {
        accept(self.configs().rpc, stream).await
    }

    /// The listener's side of the handshake for HTTP.
    pub async fn accept_http(&self, stream: TcpStream) -> io::Result<Stream> {
        let site = self
            .site
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .clone();
        Ok(accept(site.or(self.configs().http), stream).await?.0)
    }

    /// False if the connection starts with something else than TLS. Waits for its first byte and leaves it in the socket.
    pub async fn is_spoken(stream: &mut TcpStream) -> io::Result<bool> {
        let mut first = [0];
        if stream.peek(&mut first).await? == 0 {
            // Whoever only looks whether somebody listens has said nothing wrong.
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(first[0] == HANDSHAKE_RECORD)
    }
}

async fn accept(
    config: Option<Arc<ServerConfig>>,
    stream: TcpStream,
) -> io::Result<(Stream, Proof)> {
    let config = config.ok_or_else(|| io::Error::other("no certificate is configured"))?;
    let acceptor = TlsAcceptor::from(config);
    let mut stream = acceptor.accept(ReadAhead::new(stream)).await?;
    stream.get_mut().1.set_buffer_limit(Some(SEND_BYTES_MAX));
    let proof = proof(stream.get_ref().1.peer_certificates());
    Ok((Stream::Tls(Box::new(TlsStream::Server(stream))), proof))
}

fn proof(certificates: Option<&[CertificateDer<'_>]>) -> Proof {
    match certificates.and_then(<[_]>::first) {
        Some(certificate) => Proof::Certified(Roles::of(certificate)),
        None => Proof::Anonymous,
    }
}

/// The cryptography of every TLS connection.
#[expect(
    deprecated,
    reason = "ring has no post-quantum key exchange, but tokens and certificates use it too"
)]
pub fn crypto_provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

impl Configs {
    fn for_enrolment(anchor: Anchor) -> Result<Self, TlsError> {
        let provider = Arc::new(crypto_provider());
        let algorithms = provider.signature_verification_algorithms;
        let dial = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|error| TlsError::Authority(error.to_string()))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(EnrolmentVerifier { anchor, algorithms }));
        Ok(Self {
            dial: Arc::new(dial.with_no_client_auth()),
            rpc: None,
            http: None,
        })
    }

    fn new(ca: &[u8], own: Option<(&[u8], &[u8])>) -> Result<Self, TlsError> {
        let provider = Arc::new(crypto_provider());
        let roots = Arc::new(roots(ca)?);
        let authority = |error: &dyn fmt::Display| TlsError::Authority(error.to_string());
        let revoked = revoked(ca)?;
        let verifier = WebPkiServerVerifier::builder_with_provider(roots.clone(), provider.clone())
            .with_crls(revoked.clone())
            // A list says who is revoked, and of others nothing: those of another CA are not on it.
            .allow_unknown_revocation_status()
            .build()
            .map_err(|error| authority(&error))?;
        let dial = ClientConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()
            .map_err(|error| authority(&error))?
            .with_webpki_verifier(verifier);
        let Some((certificate, key)) = own else {
            return Ok(Self {
                dial: Arc::new(dial.with_no_client_auth()),
                rpc: None,
                http: None,
            });
        };
        let chain = certificates(certificate)?;
        let key =
            PrivateKeyDer::from_pem_slice(key).map_err(|error| TlsError::Key(error.to_string()))?;
        let identity = |error: rustls::Error| TlsError::Identity(error.to_string());
        let callers = WebPkiClientVerifier::builder_with_provider(roots, provider.clone())
            .with_crls(revoked)
            .allow_unknown_revocation_status()
            .allow_unauthenticated()
            .build()
            .map_err(|error| authority(&error))?;
        let listen = || {
            ServerConfig::builder_with_provider(provider.clone())
                .with_safe_default_protocol_versions()
                .map_err(|error| authority(&error))
        };
        Ok(Self {
            rpc: Some(Arc::new(
                listen()?
                    .with_client_cert_verifier(callers)
                    .with_single_cert(chain.clone(), key.clone_key())
                    .map_err(identity)?,
            )),
            http: Some(Arc::new(
                listen()?
                    .with_no_client_auth()
                    .with_single_cert(chain.clone(), key.clone_key())
                    .map_err(identity)?,
            )),
            dial: Arc::new(dial.with_client_auth_cert(chain, key).map_err(identity)?),
        })
    }
}

fn roots(ca: &[u8]) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(ca)? {
        roots
            .add(certificate)
            .map_err(|error| TlsError::Authority(error.to_string()))?;
    }
    Ok(roots)
}

/// What the CA has revoked stands behind its certificate.
fn revoked(ca: &[u8]) -> Result<Vec<CertificateRevocationListDer<'static>>, TlsError> {
    CertificateRevocationListDer::pem_slice_iter(ca)
        .collect::<Result<_, _>>()
        .map_err(|error| TlsError::Authority(format!("certificate revocation list: {error}")))
}

fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let all = all.map_err(|error| TlsError::Certificate(error.to_string()))?;
    if all.is_empty() {
        return Err(TlsError::Certificate("the file contains none".to_owned()));
    }
    Ok(all)
}

/// The host of `host:port`, without the brackets of an IPv6 address.
fn host_of(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_start_matches('[').trim_end_matches(']')
}

/// What the other end says of the certificate that we have shown. It says so after our side of the handshake is through, instead of an
/// answer. `None` if that is not what went wrong.
pub(crate) fn refused_certificate(error: &io::Error) -> Option<String> {
    let Some(rustls::Error::AlertReceived(alert)) = tls_error(error) else {
        return None;
    };
    let why = match alert {
        AlertDescription::UnknownCA | AlertDescription::DecryptError => {
            "it was not issued by this cluster's CA"
        }
        AlertDescription::CertificateExpired => "it has expired, or is not valid yet",
        AlertDescription::CertificateRevoked => "it was revoked",
        AlertDescription::BadCertificate
        | AlertDescription::UnsupportedCertificate
        | AlertDescription::CertificateUnknown => "it is not valid for this purpose",
        _ => return None,
    };
    Some(format!("this process's certificate was refused: {why}"))
}

fn tls_error(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}

/// What a failed handshake means to people. What a retry can mend is `Unavailable`.
fn explain(address: &str, error: &io::Error) -> Failure {
    match tls_error(error) {
        Some(rustls::Error::InvalidCertificate(why)) => Failure::new(
            ErrorCode::Unauthenticated,
            format!("the certificate of {address} is not accepted: {why}; see `ca` in [security]"),
        ),
        Some(other) => Failure::new(
            ErrorCode::Unauthenticated,
            format!("TLS with {address}: {other}"),
        ),
        None => Failure::new(
            ErrorCode::Unavailable,
            format!("TLS with {address}: {error}"),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::{Proof, Role, Roles, Tls, TlsError, host_of};

    #[test]
    fn a_host_is_what_stands_before_the_port() {
        assert_eq!(host_of("nn1.example:9000"), "nn1.example");
        assert_eq!(host_of("[::1]:9000"), "::1");
        assert_eq!(host_of("127.0.0.1:1"), "127.0.0.1");
    }

    #[test]
    fn only_a_certificate_proves_a_role() {
        let roles: Roles = [Role::Datanode].into_iter().collect();
        assert!(Proof::Certified(roles).allows(Role::Datanode));
        assert!(!Proof::Certified(roles).allows(Role::Namenode));
        assert!(!Proof::Anonymous.allows(Role::Datanode));
        assert!(Proof::Clear.allows(Role::Namenode));
        for role in Role::ALL {
            assert_eq!(Role::from_name(role.name()), Some(role));
        }
    }

    #[test]
    fn what_is_no_certificate_is_refused_and_named() {
        let error = Tls::client(b"nothing").unwrap_err();
        assert!(matches!(error, TlsError::Certificate(_)), "{error}");
        let broken = b"-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
        assert!(matches!(
            Tls::client(broken).unwrap_err(),
            TlsError::Authority(_)
        ));
    }
}
