//! Implements `rollcall import certificates`.

use super::{arguments::CertificatesArguments, cluster::Cluster, disk::Disk, summary::Summary};
use crate::management::{Method, progress::progress_bar};
use rollcall_api_model::GivenCertificate;
use rollcall_import::certificates::{self, Certificate};
use rollcall_terminal::failure::Failure;

const KIND: &str = "certificates";

pub(super) fn import(arguments: &CertificatesArguments) -> Result<(), Failure> {
    let mut summary = Summary::default();
    let certificates = certificates::read(&Disk, &arguments.file, &mut summary.report)?;
    let result = match Cluster::connect(&arguments.target)? {
        Some(cluster) => register(&cluster, certificates, &mut summary),
        None => {
            summary.count(KIND, "valid", certificates.len());
            Ok(())
        }
    };

    summary.finish(&arguments.target, result)
}

fn register(cluster: &Cluster, certificates: Vec<Certificate>, summary: &mut Summary) -> Result<(), Failure> {
    for Certificate { at, body } in progress_bar(KIND, certificates.len()).wrap_iter(certificates.into_iter()) {
        let body = GivenCertificate { dry_run: cluster.dry_run, ..body };
        summary.record(KIND, &at, "registered", cluster.write(Method::Post, KIND, &body)?);
    }
    Ok(())
}
