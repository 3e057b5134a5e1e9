//! Finds the stored properties that an import would remove, and optionally keeps them.

use super::{PAGE_SIZE, file::Upload};
use crate::management::Api;
use rollcall_api_model::{DeviceIdentities, DeviceIdentity, GivenIdentity};
use rollcall_client::http::encode_segment;
use rollcall_identities::PROPERTIES_MAX;
use rollcall_terminal::failure::Failure;
use std::{borrow::Cow, collections::BTreeMap, ops::Bound};

/// The identities that have properties which their line lacks.
#[derive(Default)]
pub(super) struct Omissions {
    /// By line number: the identity with both its new and its omitted properties.
    merged: BTreeMap<usize, GivenIdentity>,
    example: Option<String>,
    /// The first new name that differs from an omitted one only in case. A merge would keep the outdated value.
    case_error: Option<String>,
}

impl Omissions {
    pub(super) fn read(upload: &Upload, api: &Api) -> Result<Self, Failure> {
        let path = |after: &str| format!("device-identities?limit={PAGE_SIZE}&after={}", encode_segment(after));
        Self::find(upload, |after| api.read(&path(after)))
    }

    /// Skips the pages between the file's client ids, so that a small file is quick in a large fleet.
    fn find(
        upload: &Upload,
        mut page_after: impl FnMut(&str) -> Result<DeviceIdentities, Failure>,
    ) -> Result<Self, Failure> {
        let lines: Vec<_> = upload.lines().collect();
        let (mut found, mut after) = (Omissions::default(), String::new());
        while let Some((id, _)) =
            upload.line_of_client.range::<str, _>((Bound::Excluded(after.as_str()), Bound::Unbounded)).next()
        {
            let before_id = &id[..id.floor_char_boundary(id.len() - 1)];
            let page = page_after(before_id.max(&after))?;
            for stored in page.device_identities {
                let Some(&number) = upload.line_of_client.get(&stored.client_id) else { continue };
                let given = serde_json::from_slice(lines[number - 1]).map_err(|_| invalid_line(number))?;
                found.compare(number, given, stored);
            }
            let Some(next) = page.next else { break };
            after = next;
        }
        Ok(found)
    }

    fn compare(&mut self, number: usize, mut given: GivenIdentity, stored: DeviceIdentity) {
        let Some(properties) = &mut given.properties else { return };
        let (mut omitted, id) = (stored.properties.clone(), &stored.client_id);
        omitted.retain(|old| properties.iter().all(|new| new.name != old.name));
        let Some(first) = omitted.first() else { return };
        self.example.get_or_insert_with(|| format!("{:?} of {id:?}", first.name));
        for new in properties.iter().filter(|new| stored.properties.iter().all(|old| old.name != new.name)) {
            if let Some(old) = omitted.iter().find(|old| old.name.eq_ignore_ascii_case(&new.name)) {
                self.case_error
                    .get_or_insert_with(|| format!("line {number}: {:?} is stored as {:?}", new.name, old.name));
            }
        }
        properties.append(&mut omitted);
        // The stored order stays, so that repeating an import changes nothing.
        properties.sort_by_key(|one| stored.properties.iter().take_while(|old| old.name != one.name).count());
        self.merged.insert(number, given);
    }

    pub(super) fn warning(&self) -> Option<String> {
        let (count, example) = (self.merged.len(), self.example.as_ref()?);
        let identities = if count == 1 { "identity loses" } else { "identities lose" };
        Some(format!("{count} {identities} properties that the file omits, such as {example}; --merge keeps them"))
    }

    /// Returns the body of an import that keeps the omitted properties.
    pub(super) fn merged_body(self, upload: &Upload) -> Result<Vec<u8>, Failure> {
        if let Some(error) = self.case_error {
            return Err(Failure::new(format!("{error}, and property names are case-sensitive; nothing was imported")));
        }
        let mut lines: Vec<_> = upload.lines().map(Cow::from).collect();
        for (number, identity) in self.merged {
            if identity.properties.as_ref().is_some_and(|all| all.len() > PROPERTIES_MAX) {
                return Err(Failure::new(format!(
                    "line {number}: with its stored properties, the identity would have more than {PROPERTIES_MAX}; \
                     nothing was imported"
                )));
            }
            lines[number - 1] = serde_json::to_vec(&identity).map_err(|_| invalid_line(number))?.into();
        }
        Ok(lines.join(&b'\n'))
    }
}

fn invalid_line(number: usize) -> Failure {
    Failure::new(format!("line {number}: cannot compare the identity with the stored one"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_api_model::UserProperty;

    /// Compares a file with `d000` to `d999`, which have the named properties. Also returns the number of requests.
    fn compare(file: &str, names: &str) -> (Upload, Omissions, usize) {
        let (upload, mut requests) = (Upload::from_text(file, false).unwrap(), 0);
        let property = |name: &str| UserProperty { name: name.to_owned(), value: "old".to_owned() };
        let identity = |client_id| DeviceIdentity {
            client_id,
            properties: names.split(' ').map(property).collect(),
            ..DeviceIdentity::default()
        };
        let found = Omissions::find(&upload, |after| {
            requests += 1;
            let ids = (0..1000).map(|n| format!("d{n:03}")).filter(|id| id.as_str() > after);
            let page: Vec<_> = ids.take(5).map(identity).collect();
            let next = page.get(4).map(|last| last.client_id.clone());
            Ok(DeviceIdentities { device_identities: page, next, total: 1000 })
        });
        (upload, found.unwrap(), requests)
    }

    #[test]
    fn a_merge_keeps_omitted_properties_and_reads_only_nearby_pages() {
        let file = "client_id,property.site,property.model\nd907,oslo,\n\nd000,rome,x\nd001,,\nneü,bern,";
        let (upload, found, requests) = compare(file, "model site");
        assert_eq!(requests, 4);
        let warning = found.warning().unwrap();
        assert!(warning.starts_with("1 identity loses") && warning.contains(r#""model" of "d907""#), "{warning}");
        let site = r#"{"name":"site","value":"oslo"}"#;
        let merged = format!(r#"{{"name":"model","value":"old"}},{site}"#);
        let expected = String::from_utf8_lossy(&upload.body).replace(site, &merged);
        assert_eq!(String::from_utf8_lossy(&found.merged_body(&upload).unwrap()), expected);
    }

    #[test]
    fn a_merge_rejects_too_many_properties_and_a_name_in_another_case() {
        for (stored, cause) in [("a b c d e f g h i j", "more than 10"), ("Site", "case-sensitive")] {
            let (upload, found, _) = compare("client_id,property.site\nd005,oslo", stored);
            let error = found.merged_body(&upload).unwrap_err().messages().concat();
            assert!(error.starts_with("line 2:") && error.contains(cause), "{error}");
        }
    }
}
