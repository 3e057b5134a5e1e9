//! Holds the loaded certificates and the rustls configuration that reads them on each handshake.

use crate::{
    authorities::{Authorities, verifier},
    client::{fingerprint, parse_certificate},
    entry::{CertificateEntry, CertificateFiles, LoadError},
    explain::{NO_CERTIFICATE, VERSION_1},
    files::{AuthorityFile, IdentityFiles},
    issuers::{KnownIssuer, chain_of_client},
    key_cost::warn_if_slow,
    list_scope::ListScopes,
    verifier::{CurrentVerifier, LoadedCertificates},
    version_1::Version1,
    withdrawals::Withdrawals,
};
use arc_swap::ArcSwap;
use parking_lot::Mutex;
use rollcall_cluster::RevocationLists;
use rollcall_contracts::ClientCertificate;
use rollcall_reload::{Reloader, Watched};
use rustls::{
    ServerConfig,
    crypto::CryptoProvider,
    pki_types::{CertificateDer, UnixTime},
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};
use std::{fmt, sync::Arc};

/// The certificates of one node.
pub struct Certificates {
    config: Arc<ServerConfig>,
    config_without_client_auth: Arc<ServerConfig>,
    provider: Arc<CryptoProvider>,
    registered: Arc<Mutex<RegisteredAuthorities>>,
    loaded: Arc<ArcSwap<LoadedCertificates>>,
    identity_files: Vec<Arc<Watched<IdentityFiles>>>,
    authority_files: Vec<Arc<Watched<AuthorityFile>>>,
    withdrawals: Arc<Withdrawals>,
}

/// The CA certificates (DER) that are registered in the cluster.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RegisteredAuthorities {
    pub active: Vec<Vec<u8>>,
    /// These admit no client, but their revocation lists apply.
    pub inactive: Vec<Vec<u8>>,
}

/// A client that passed the certificate check after its TLS handshake.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct AdmittedClient {
    /// The client's verified certificate, if one was requested and presented.
    pub certificate: Option<Arc<ClientCertificate>>,
}

/// Why a client does not meet the certificate requirements of the server name that it requested.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ClientRefused {
    #[error("{}", NO_CERTIFICATE)]
    Missing,
    #[error("{}", VERSION_1)]
    Version1,
    #[error("the client presented no certificate that is trusted for the server name it requested")]
    Untrusted,
}

impl Certificates {
    /// Loads all files.
    ///
    /// # Errors
    /// Fails if a file is unreadable or invalid.
    pub fn load(files: Vec<CertificateFiles>) -> Result<Self, LoadError> {
        if files.is_empty() {
            return Err(LoadError::None);
        }
        Certificates::load_entries(files).map_err(LoadError::Unusable)
    }

    fn load_entries(files: Vec<CertificateFiles>) -> Result<Self, String> {
        let provider = crate::crypto_provider();
        let none = RegisteredAuthorities::default();
        let loaded = Arc::new(ArcSwap::from_pointee(LoadedCertificates::build(&[], &none, &provider)?));

        let builder = || {
            let builder = ServerConfig::builder_with_provider(provider.clone()).with_safe_default_protocol_versions();
            builder.map_err(|error| error.to_string())
        };
        let current = CurrentVerifier { loaded: loaded.clone(), provider: provider.clone() };
        let resolver = Arc::new(Resolver(loaded.clone()));
        let config = builder()?.with_client_cert_verifier(Arc::new(current)).with_cert_resolver(resolver.clone());
        let config_without_client_auth = Arc::new(builder()?.with_no_client_auth().with_cert_resolver(resolver));

        let mut certificates = Certificates {
            config: Arc::new(config),
            config_without_client_auth,
            provider,
            registered: Arc::default(),
            loaded,
            identity_files: Vec::new(),
            authority_files: Vec::new(),
            withdrawals: Arc::default(),
        };

        let mut entries = Vec::new();
        for (index, files) in files.into_iter().enumerate() {
            entries.push(certificates.load_entry(index, &files)?);
        }
        certificates.loaded.store(Arc::new(LoadedCertificates::build(&entries, &none, &certificates.provider)?));
        Ok(certificates)
    }

    fn load_entry(&mut self, index: usize, files: &CertificateFiles) -> Result<CertificateEntry, String> {
        let identity = Watched::load(IdentityFiles {
            cert_file: files.cert_file.clone(),
            key_file: files.key_file.clone(),
            server_names: files.server_names.clone(),
            provider: self.provider.clone(),
        })?;
        let key = identity.current();
        warn_if_slow(&files.cert_file, &key.cert);

        let update = self.updater(index, |entry, key: &CertifiedKey| entry.key = Arc::new(key.clone()));
        let cert_file = files.cert_file.clone();
        let renew = move |key: &CertifiedKey| {
            warn_if_slow(&cert_file, &key.cert);
            update(key)
        };
        self.identity_files.push(Arc::new(identity.on_change(renew)));

        let Some(path) = files.client_ca_file.clone() else { return Ok(CertificateEntry::new(files, key, Vec::new())) };

        let file = Watched::load(AuthorityFile { path, provider: self.provider.clone() })?;
        let authorities = file.current().to_vec();
        let update = self.updater(index, |entry, authorities: &Vec<_>| entry.authorities.clone_from(authorities));
        self.authority_files.push(Arc::new(file.on_change(update)));

        Ok(CertificateEntry::new(files, key, authorities))
    }

    /// Returns a function that puts a reloaded value into one entry.
    fn updater<T>(
        &self,
        index: usize,
        set: fn(&mut CertificateEntry, &T),
    ) -> impl Fn(&T) -> Result<(), String> + use<T> {
        let loaded = self.loaded.clone();
        let registered = self.registered.clone();
        let provider = self.provider.clone();
        let withdrawals = self.withdrawals.clone();

        move |value| {
            // The lock keeps a concurrent CA registration from being overwritten.
            let registered = registered.lock();
            let before = loaded.load_full();
            let mut entries = before.entries.clone();
            set(&mut entries[index], value);

            loaded.store(Arc::new(LoadedCertificates::build(&entries, &registered, &provider)?));
            withdrawals.record(&before.entries[index].authorities, &entries[index].authorities);
            Ok(())
        }
    }

    /// Lets the reloader renew the files until this value is dropped.
    pub fn watch(&self, reloader: &Reloader) {
        self.identity_files.iter().for_each(|files| reloader.watch(files));
        self.authority_files.iter().for_each(|file| reloader.watch(file));
    }

    /// Replaces the CA certificates that are registered at runtime. Invalid ones are logged and skipped.
    pub fn set_registered_authorities(&self, mut usable: RegisteredAuthorities) {
        usable.active.retain(|der| {
            let built = verifier(&[CertificateDer::from(der.clone())], &self.provider);
            built.inspect_err(|error| tracing::error!(%error, "skipped an invalid registered CA certificate")).is_ok()
        });

        let mut registered = self.registered.lock();
        if *registered == usable {
            return;
        }

        match LoadedCertificates::build(&self.loaded.load().entries, &usable, &self.provider) {
            Ok(fresh) => self.loaded.store(Arc::new(fresh)),
            Err(error) => tracing::error!(%error, "cannot apply the registered CA certificates"),
        }

        *registered = usable;
    }

    #[must_use]
    pub fn withdrawals(&self) -> &Withdrawals {
        &self.withdrawals
    }

    /// Returns the client CAs from files, in DER.
    #[must_use]
    pub fn client_authorities(&self) -> Vec<Vec<u8>> {
        let loaded = self.loaded.load();
        loaded.entries.iter().flat_map(|entry| &entry.authorities).map(|authority| authority.to_vec()).collect()
    }

    /// Returns true if a list revokes the certificate or a CA above it, whichever key of their issuers signed the list.
    #[must_use]
    pub fn is_listed(&self, lists: &RevocationLists, certificate: &ClientCertificate) -> bool {
        let loaded = self.loaded.load();

        lists.iter().any(|list| loaded.list_scopes.revokes(list, &certificate.chain))
    }

    /// Returns true if a client CA from a file is above the certificate.
    #[must_use]
    pub fn is_below_client_authority(&self, certificate: &ClientCertificate) -> bool {
        let loaded = self.loaded.load();
        let mut above = loaded.issuers.iter().filter(|one| certificate.chain.iter().any(|link| link.issuer == one.id));

        above.any(|one| loaded.entries.iter().flat_map(|entry| &entry.authorities).any(|der| **der == *one.der))
    }

    /// Returns the server configuration. It never changes, because certificates are looked up on each handshake.
    #[must_use]
    pub fn server_config(&self) -> Arc<ServerConfig> {
        self.config.clone()
    }

    /// Returns a server configuration that never requests a client certificate, regardless of the certificate settings.
    #[must_use]
    pub fn server_config_without_client_auth(&self) -> Arc<ServerConfig> {
        self.config_without_client_auth.clone()
    }

    /// Checks the client certificate against the requirements of the requested server name (SNI). These can be stricter
    /// than the check during the handshake.
    pub fn admit(
        &self,
        server_name: Option<&str>,
        chain: Option<&[CertificateDer<'_>]>,
    ) -> Result<AdmittedClient, ClientRefused> {
        let loaded = self.loaded.load();
        let entry = loaded.candidates(server_name).first().copied().ok_or(ClientRefused::Untrusted)?;
        let Some(demand) = &entry.client_auth else { return Ok(AdmittedClient::default()) };
        let (end_entity, intermediates) = match chain.and_then(<[_]>::split_first) {
            None if demand.is_optional => return Ok(AdmittedClient::default()),
            shown => shown.ok_or(ClientRefused::Missing)?,
        };

        let now = UnixTime::now();
        let signed_by =
            |verifier: &Authorities| verifier.verify(end_entity, intermediates, now, demand.accepts_v1).is_ok();
        if !demand.verifier.as_deref().is_some_and(signed_by) {
            let needs_v1 = !demand.accepts_v1 && Version1::parse(end_entity).is_some();
            return Err(if needs_v1 { ClientRefused::Version1 } else { ClientRefused::Untrusted });
        }

        let authority = loaded
            .registered
            .iter()
            .filter(|_| demand.trusts_registered)
            .find(|(_, verifier)| signed_by(verifier.as_ref()));

        let authority = authority.map(|(fingerprint, _)| *fingerprint);
        let certificate = parse_certificate(end_entity).ok_or(ClientRefused::Untrusted)?;
        let chain = chain_of_client(end_entity, intermediates, &loaded.issuers).ok_or(ClientRefused::Untrusted)?;
        Ok(AdmittedClient { certificate: Some(Arc::new(ClientCertificate { authority, chain, ..certificate })) })
    }
}

impl fmt::Debug for Certificates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Certificates(..)")
    }
}

impl LoadedCertificates {
    fn build(
        entries: &[CertificateEntry],
        registered: &RegisteredAuthorities,
        provider: &Arc<CryptoProvider>,
    ) -> Result<LoadedCertificates, String> {
        let active: Vec<_> = registered.active.iter().cloned().map(CertificateDer::from).collect();
        let entries = entries.iter().map(|entry| entry.with_registered(&active, provider));

        LoadedCertificates::from_entries(entries.collect::<Result<_, _>>()?, &active, &registered.inactive, provider)
    }

    fn from_entries(
        entries: Vec<CertificateEntry>,
        registered: &[CertificateDer<'static>],
        inactive: &[Vec<u8>],
        provider: &Arc<CryptoProvider>,
    ) -> Result<LoadedCertificates, String> {
        let mut authorities: Vec<_> = entries.iter().flat_map(|entry| entry.authorities.clone()).collect();
        let mut issuers: Vec<_> =
            authorities.iter().chain(registered).filter_map(|der| KnownIssuer::parse(der)).collect();

        // A revoked certificate that was reissued with the same key must not revoke its replacement.
        let mut inactive: Vec<_> = inactive.iter().filter_map(|der| KnownIssuer::parse(der)).collect();
        inactive.retain(|one| issuers.iter().all(|trusted| trusted.id != one.id));
        issuers.extend(inactive);
        let list_scopes = ListScopes::new(&issuers);

        if entries.iter().any(|entry| entry.client_auth.as_ref().is_some_and(|demand| demand.trusts_registered)) {
            authorities.extend(registered.iter().cloned());
        }

        let by_itself = |authority: &CertificateDer<'static>| {
            let verifier = verifier(std::slice::from_ref(authority), provider)?;
            Ok(verifier.map(|verifier| (fingerprint(authority), verifier)))
        };

        let each = registered.iter().map(by_itself).collect::<Result<Vec<_>, String>>()?;
        let combined_verifier = verifier(&authorities, provider)?;
        Ok(LoadedCertificates {
            entries,
            combined_verifier,
            issuers,
            list_scopes,
            registered: each.into_iter().flatten().collect(),
        })
    }

    /// Returns the server certificates for a requested server name (SNI). Tries exact matches, wildcard matches, the
    /// certificates without names, and finally those that share a name with the first certificate.
    ///
    /// The first result has the requirements for client certificates, so that a client cannot select weaker ones
    /// through its algorithms.
    fn candidates(&self, server_name: Option<&str>) -> Vec<&CertificateEntry> {
        let name = server_name.map(str::to_ascii_lowercase);
        let rank = |entry: &CertificateEntry| match name.as_deref() {
            Some(name) if entry.has_name(name) => 0_u8,
            Some(name) if entry.has_wildcard_for(name) => 1,
            _ if entry.server_names.is_empty() => 2,
            _ if self.entries[0].server_names.iter().any(|name| entry.has_name(name)) => 3,
            _ => 4,
        };

        let best = self.entries.iter().map(rank).min();
        self.entries.iter().filter(|&entry| Some(rank(entry)) == best).collect()
    }
}

struct Resolver(Arc<ArcSwap<LoadedCertificates>>);

impl fmt::Debug for Resolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Resolver(..)")
    }
}

impl ResolvesServerCert for Resolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let loaded = self.0.load();
        let candidates = loaded.candidates(hello.server_name());
        // If none is supported, rustls rejects the first one with the exact cause.
        let entry = candidates.iter().find(|entry| entry.is_supported_by(&hello)).or(candidates.first())?;
        Some(entry.key.clone())
    }
}
