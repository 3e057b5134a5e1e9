//! Shares the permission check and the quota charge among the status queries that a worker reads together.

use crate::error_response::Problem;
use rollcall_contracts::{Account, Admission, QuotaRefusal, SourceAddress};
use std::sync::Arc;

/// Is dropped when its batch is submitted, which happens before the thread waits.
#[derive(Default)]
pub(crate) struct BatchAdmission {
    last_allowed: Option<(Arc<Account>, SourceAddress, u64)>,
    credit: Option<Credit>,
}

struct Credit {
    admission: Arc<dyn Admission>,
    granted: u32,
    used: u32,
}

impl Drop for Credit {
    fn drop(&mut self) {
        if self.used > 0 {
            self.admission.charge_with_debt(self.used);
        }
    }
}

impl BatchAdmission {
    /// Runs `check`, unless it last allowed this login from this address, under this version of the access rules.
    pub(crate) fn authorize(
        &mut self,
        account: &Arc<Account>,
        source: SourceAddress,
        version: u64,
        check: impl FnOnce() -> Result<(), Problem>,
    ) -> Result<(), Problem> {
        let is_known = self.last_allowed.as_ref().is_some_and(|(login, address, checked_at)| {
            Arc::ptr_eq(login, account) && (*address, *checked_at) == (source, version)
        });
        if !is_known {
            check()?;
            self.last_allowed = Some((Arc::clone(account), source, version));
        }
        Ok(())
    }

    /// Counts one query. Near the limit there is no credit, so each query is charged by itself.
    pub(crate) fn charge(&mut self, admission: &Arc<dyn Admission>) -> Result<(), QuotaRefusal> {
        drop(self.credit.take_if(|credit| credit.used == credit.granted));
        let credit = self.credit.get_or_insert_with(|| Credit {
            admission: Arc::clone(admission),
            granted: admission.credit(),
            used: 0,
        });
        if credit.granted == 0 {
            return admission.charge(1);
        }
        credit.used += 1;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_contracts::Role;

    #[test]
    fn a_permission_is_shared_only_for_the_same_login_address_and_rules() {
        let [login, other] = ["a", "a"].map(|name| Arc::new(Account::new(name, Role::Viewer)));
        let [here, there] = [1_u8, 2].map(|host| SourceAddress::from([10, 0, 0, host]));
        let (mut batch, deny) = (BatchAdmission::default(), || Err(Problem::FORBIDDEN));
        assert!(batch.authorize(&login, here, 1, || Ok(())).is_ok());
        for (account, source, version) in [(&other, here, 1), (&other, here, 1), (&login, there, 1), (&login, here, 2)]
        {
            assert!(batch.authorize(account, source, version, deny).is_err());
        }
        assert!(batch.authorize(&login, here, 1, deny).is_ok());
    }
}
