//! Decides which certificates a revocation list applies to: those of its signer, and those of the same CA's other keys.
//!
//! A stored list names only the key that signed it. Each node derives the rest from the CAs that it trusts.

use crate::{
    client::{distinguished_name, parse_der_certificate},
    issuers::{KnownIssuer, chain_of_authority, families_of_authority},
    names::prepare,
};
use rollcall_cluster::{IssuedSerial, IssuerId, RevocationList};
use std::collections::BTreeMap;
use x509_parser::parse_x509_certificate;

#[derive(Debug, Default)]
pub(crate) struct ListScopes {
    /// The families of each known CA key. See [`KnownIssuer::family`].
    families: BTreeMap<IssuerId, Vec<IssuerId>>,
    /// The chain of each known CA key. A connection's own chain lacks a CA that was registered after its handshake.
    chains: BTreeMap<IssuerId, Vec<IssuedSerial>>,
}

impl ListScopes {
    pub(crate) fn new(authorities: &[KnownIssuer]) -> Self {
        let known: Vec<&KnownIssuer> = authorities.iter().collect();
        let mut scopes = ListScopes::default();

        for authority in authorities {
            scopes.families.entry(authority.id).or_default().extend(families_of_authority(authority, &known));
            scopes.chains.entry(authority.id).or_default().extend(chain_of_authority(authority, &known));
        }

        scopes
    }

    pub(crate) fn families(&self, issuer: &IssuerId) -> &[IssuerId] {
        self.families.get(issuer).map(Vec::as_slice).unwrap_or_default()
    }

    pub(crate) fn revokes(&self, list: &RevocationList, chain: &[IssuedSerial]) -> bool {
        let mut above = chain.iter().filter_map(|link| self.chains.get(&link.issuer));

        self.revokes_link(list, chain) || above.any(|chain| self.revokes_link(list, chain))
    }

    fn revokes_link(&self, list: &RevocationList, chain: &[IssuedSerial]) -> bool {
        let families = self.families(&list.issuer);
        let mut related = chain.iter().filter(|link| families.contains(&link.issuer));

        list.revokes(chain) || related.any(|link| list.revokes(&[IssuedSerial { issuer: list.issuer, ..*link }]))
    }
}

/// How far a list reaches among the trusted CAs.
#[derive(PartialEq, Eq, Debug)]
pub struct ListReach {
    /// If false, the list applies only to clients that send the signer's certificate.
    pub is_signer_trusted: bool,
    /// The ids under which a chain has the certificates of the other keys that the signer's parents have certified.
    pub families: Vec<IssuerId>,
    /// The trusted CAs with the name of the list's issuer, to whose certificates it does not apply.
    pub missed: Vec<IssuerId>,
    /// True if a trusted CA names the list's issuer as its own. Its devices need not send the signer's certificate.
    pub has_authority_below: bool,
}

impl ListReach {
    /// Returns true if the list misses devices only because its signer is unknown.
    #[must_use]
    pub fn needs_signer(&self) -> bool {
        !self.is_signer_trusted && (self.has_authority_below || !self.missed.is_empty())
    }

    /// `trusted` has the CA certificates in DER.
    #[must_use]
    pub fn new(list: &RevocationList, trusted: &[Vec<u8>]) -> Self {
        let trusted: Vec<KnownIssuer> = trusted.iter().filter_map(|der| KnownIssuer::parse(der)).collect();
        let scopes = ListScopes::new(&trusted);
        let mut families = scopes.families(&list.issuer).to_vec();
        let signer = trusted.iter().find(|one| one.id == list.issuer);
        let name = prepare(&list.issuer_name);

        let mut missed = Vec::new();
        for authority in &trusted {
            let is_namesake = match signer {
                Some(signer) => signer.name == authority.name,
                None => {
                    parse_der_certificate(&authority.der).is_some_and(|own| prepare(&own.distinguished_name) == name)
                }
            };
            let is_covered = scopes.families(&authority.id).iter().any(|family| families.contains(family));

            if is_namesake && !is_covered && !missed.contains(&authority.id) {
                missed.push(authority.id);
            }
        }

        let own_family = signer.map(|signer| signer.family(signer));
        families.retain(|family| Some(*family) != own_family);

        let has_authority_below = trusted.iter().any(|one| {
            parse_x509_certificate(&one.der).is_ok_and(|(_, own)| prepare(&distinguished_name(own.issuer())) == name)
        });

        ListReach { is_signer_trusted: signer.is_some(), families, missed, has_authority_below }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        issuers::{chain_of_authority, chain_of_client, fixed_serial, issuer_id},
        verify_revocation_list,
    };
    use rcgen::{
        BasicConstraints, CertificateParams, CertificateRevocationListParams, DistinguishedName, DnType, IsCa, Issuer,
        KeyIdMethod, KeyPair, RevokedCertParams, date_time_ymd,
    };
    use rollcall_cluster::SerialSet;

    const LISTED: u8 = 7;

    struct Authority {
        der: Vec<u8>,
        signer: Issuer<'static, KeyPair>,
    }

    fn params(name: &str, serial: u8) -> CertificateParams {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, name);
        params.serial_number = Some(vec![serial].into());
        params
    }

    impl Authority {
        fn new(name: &str, parent: Option<&Authority>) -> Self {
            Self::with_key(name, parent, KeyPair::generate().unwrap())
        }

        fn with_key(name: &str, parent: Option<&Authority>, key: KeyPair) -> Self {
            let mut params = params(name, 1);
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);

            let certificate = match parent {
                Some(parent) => params.signed_by(&key, &parent.signer),
                None => params.self_signed(&key),
            };

            Authority { der: certificate.unwrap().der().to_vec(), signer: Issuer::new(params, key) }
        }

        fn renamed(&self, name: &str) -> Self {
            Self::with_key(name, None, KeyPair::from_pem(&self.signer.key().serialize_pem()).unwrap())
        }

        fn list(&self) -> RevocationList {
            RevocationList {
                issuer: issuer_id(&self.der).unwrap(),
                issuer_name: "CN=Devices".to_owned(),
                serials: SerialSet::new(vec![fixed_serial(&[LISTED])]),
                ..RevocationList::default()
            }
        }

        /// The chain of a device that sends this CA along.
        fn device(&self, serial: u8, trusted: &[&Authority]) -> Vec<IssuedSerial> {
            let device = params("meter", serial).signed_by(&KeyPair::generate().unwrap(), &self.signer).unwrap();

            chain_of_client(device.der(), &[self.der.clone().into()], &known(trusted)).unwrap()
        }
    }

    fn known(all: &[&Authority]) -> Vec<KnownIssuer> {
        all.iter().map(|one| KnownIssuer::parse(&one.der).unwrap()).collect()
    }

    fn reach(list: &RevocationList, trusted: &[&Authority]) -> ListReach {
        ListReach::new(list, &trusted.iter().map(|one| one.der.clone()).collect::<Vec<_>>())
    }

    #[test]
    fn a_list_applies_to_the_earlier_key_even_on_a_connection_from_before_the_new_key() {
        let root = Authority::new("Root", None);
        let old = Authority::new("Devices", Some(&root));
        let new = Authority::new("DEVICES", Some(&root));
        let listed = old.device(LISTED, &[&root]);
        let valid = old.device(LISTED + 1, &[&root]);

        let scopes = ListScopes::new(&known(&[&root, &new]));
        assert!(scopes.revokes(&new.list(), &listed));
        assert!(!scopes.revokes(&new.list(), &valid));
        assert!(reach(&new.list(), &[&root, &old, &new]).missed.is_empty());
    }

    #[test]
    fn a_list_applies_to_the_root_key_that_certified_its_signer() {
        let old = Authority::new("Devices", None);
        let new = Authority::new("Devices", Some(&old));

        assert!(ListScopes::new(&known(&[&old, &new])).revokes(&new.list(), &old.device(LISTED, &[&old])));
    }

    #[test]
    fn a_list_misses_other_names_and_reports_a_namesake_under_another_parent() {
        let root = Authority::new("Root", None);
        let tenant = Authority::new("Tenant", Some(&root));
        let signer = Authority::new("Devices", Some(&root));
        let below_tenant = Authority::new("Devices", Some(&tenant));
        let stranger = Authority::new("Devices", None);
        let trusted = [&root, &tenant, &signer, &below_tenant, &stranger];

        let scopes = ListScopes::new(&known(&trusted));
        for other in [&root, &tenant, &below_tenant, &stranger] {
            assert!(!scopes.revokes(&signer.list(), &other.device(LISTED, &trusted)));
        }

        assert_eq!(reach(&signer.list(), &trusted).missed, [below_tenant.list().issuer, stranger.list().issuer]);
    }

    #[test]
    fn a_list_of_an_untrusted_signer_reports_the_keys_that_it_misses() {
        let root = Authority::new("Root", None);
        let old = Authority::new("devices", Some(&root));
        let new = Authority::new("Devices", Some(&root));

        let expected = ListReach {
            is_signer_trusted: false,
            families: Vec::new(),
            missed: vec![old.list().issuer],
            has_authority_below: false,
        };
        assert_eq!(reach(&new.list(), &[&root, &old]), expected);
    }

    #[test]
    fn a_list_of_a_root_applies_to_a_connection_from_before_the_root_was_known() {
        let root = Authority::new("Root", None);
        let issuing = Authority::new("Devices", Some(&root));
        let chain = issuing.device(LISTED, &[&issuing]);
        let list = RevocationList { serials: SerialSet::new(vec![fixed_serial(&[1])]), ..root.list() };

        assert!(!ListScopes::new(&known(&[&issuing])).revokes(&list, &chain));
        assert!(ListScopes::new(&known(&[&issuing, &root])).revokes(&list, &chain));
    }

    #[test]
    fn a_list_of_an_untrusted_signer_reports_a_trusted_ca_below_it() {
        let root = Authority::new("Root", None);
        let signer = Authority::new("Devices", Some(&root));
        let below = Authority::new("Plant", Some(&signer));

        assert!(!reach(&signer.list(), &[&root]).has_authority_below);
        assert!(reach(&signer.list(), &[&root, &below]).has_authority_below);
    }

    #[test]
    fn a_list_may_spell_its_issuer_differently() {
        let root = Authority::new("Device CA", None);
        let renamed = root.renamed("device  ca");
        let date = date_time_ymd(2020, 1, 1);
        let entry = RevokedCertParams {
            serial_number: vec![LISTED].into(),
            revocation_time: date,
            reason_code: None,
            invalidity_date: None,
        };

        let params = CertificateRevocationListParams {
            this_update: date,
            next_update: date_time_ymd(2021, 1, 1),
            crl_number: vec![1].into(),
            issuing_distribution_point: None,
            revoked_certs: vec![entry],
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let file = params.signed_by(&renamed.signer).unwrap();

        let list = verify_revocation_list(file.der(), std::slice::from_ref(&root.der)).unwrap();
        assert!(list.revokes(&root.device(LISTED, &[&root])));

        // The exact spelling is preferred, so that the id of a stored list stays the same.
        let list = verify_revocation_list(file.der(), &[root.der.clone(), renamed.der.clone()]).unwrap();
        assert_eq!(list.issuer, renamed.list().issuer);

        let both = known(&[&root, &renamed]);
        assert!(ListScopes::new(&both).revokes(&list, &root.device(LISTED, &[&root])));
        assert!(chain_of_authority(&both[0], &[&both[0], &both[1]]).is_empty(), "a root does not revoke itself");
    }
}
