//! Implements `rollcall import certificates`.

use super::{
    arguments::CertificatesArguments,
    cluster::{Cluster, progress_bar},
    disk::Disk,
    summary::Summary,
};
use crate::management::Method;
use rollcall_import::certificates::{self, Certificate};
use rollcall_terminal::{failure::Failure, output};

const KIND: &str = "certificates";

pub(super) fn import(arguments: &CertificatesArguments) -> Result<(), Failure> {
    let mut summary = Summary::default();
    let certificates = certificates::read(&Disk, &arguments.file, &mut summary.report)?;
    // Only a registration tells whether the cluster accepts a certificate, so a dry run checks just the files.
    if arguments.target.dry_run {
        summary.count(KIND, "valid", certificates.len());
        output::print_stderr("checking only the files; the cluster rejects a certificate whose CA is not registered");
        return summary.finish(&arguments.target, Ok(()));
    }
    let cluster = Cluster::connect(&arguments.target)?;
    let result = cluster.map_or(Ok(()), |cluster| register(&cluster, &certificates, &mut summary));
    summary.finish(&arguments.target, result)
}

fn register(cluster: &Cluster, certificates: &[Certificate], summary: &mut Summary) -> Result<(), Failure> {
    for Certificate { at, body } in progress_bar(KIND, certificates.len()).wrap_iter(certificates.iter()) {
        summary.record(KIND, at, "registered", cluster.write(Method::Post, KIND, body)?);
    }
    Ok(())
}
