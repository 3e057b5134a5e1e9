//! The table of actions: their parameters and handlers.

use super::{
    ActionResult,
    certificates::{
        self,
        Kind::{Authority, Device},
    },
    clients,
    context::Context,
    enrichment,
    error::ApiError,
    identities, instance, messages,
    parameters::Parameters,
    policies, topics, users,
};
use futures_util::future::LocalBoxFuture;
use rollcall_api_model::{AuthorityState, CertificateState};

/// The actions that have no counterpart, with the reason.
const UNSUPPORTED: [(&str, &str); 4] = [
    ("CreateInstance DeleteInstance DescribeProductSKUList", "a cluster is deployed, not purchased"),
    (
        "CreateInsPublicEndpoint ModifyInsPublicEndpoint DeleteInsPublicEndpoint DescribeInsPublicEndpoints",
        "public access is set up in the load balancer",
    ),
    (
        "ModifyInstance ModifyInstanceCertBinding ModifyX509Config CreateHttpAuthenticator ModifyHttpAuthenticator \
         CreateJWTAuthenticator ModifyJWTAuthenticator CreateJWKSAuthenticator ModifyJWKSAuthenticator \
         DeleteAuthenticator",
        "these settings are in the configuration of the nodes",
    ),
    (
        "DescribeDeviceCertificateBackupHistory DescribeDeviceIdentityBackupHistory",
        "clusters are not synchronized with each other; use `rollcall backup`",
    ),
];
/// The actions that do not require `InstanceId`.
const WITHOUT_INSTANCE: [&str; 2] = ["DescribeInstanceList", "DescribeAuthorizationPolicies"];

pub(super) async fn run(context: &Context<'_>, action: &str, parameters: Parameters) -> ActionResult {
    let Some((known, handler)) = find(action, context, &parameters) else {
        return Err(match UNSUPPORTED.iter().find(|(names, _)| names.split(' ').any(|name| name == action)) {
            Some((_, why)) => ApiError::new("UnsupportedOperation", format!("{action} is not supported: {why}")),
            None => ApiError::new("InvalidAction", format!("there is no action {action:?}")),
        });
    };

    parameters.allow_only(known)?;
    match parameters.optional_text("InstanceId")? {
        None if !WITHOUT_INSTANCE.contains(&action) => Err(ApiError::missing("InstanceId")),
        Some(other) if other != context.instance_id => {
            let message = format!("the InstanceId of this cluster is {:?}", context.instance_id);
            Err(ApiError::new("ResourceNotFound.Instance", message))
        }
        _ => handler.await,
    }
}

/// Returns an action's parameters besides `InstanceId`, and its handler, which has not started yet.
#[rustfmt::skip]
fn find<'a>(action: &str, c: &'a Context<'_>, p: &'a Parameters) -> Option<(&'static str, LocalBoxFuture<'a, ActionResult>)> {
    Some(match action {
        "DescribeInstance" => ("", Box::pin(instance::describe(c, p))),
        "DescribeInstanceList" => ("Filters Offset Limit TagFilters", Box::pin(instance::list(c, p))),
        "DescribeInsVPCEndpoints" => ("", Box::pin(instance::endpoints(c, p))),
        "DescribeAuthenticator" => ("Type", Box::pin(instance::authenticators(c, p))),
        "CreateTopic" => ("Topic Remark", Box::pin(topics::create(c, p))),
        "ModifyTopic" => ("Topic Remark", Box::pin(topics::modify(c, p))),
        "DeleteTopic" => ("Topic", Box::pin(topics::delete(c, p))),
        "DescribeTopic" => ("Topic", Box::pin(topics::describe(c, p))),
        "DescribeTopicList" => ("Filters Offset Limit", Box::pin(topics::list(c, p))),
        "CreateUser" => ("Username Password Remark", Box::pin(users::create(c, p))),
        "ModifyUser" => ("Username Remark", Box::pin(users::modify(c, p))),
        "DeleteUser" => ("Username", Box::pin(users::delete(c, p))),
        "DescribeUserList" => ("Filters Offset Limit", Box::pin(users::list(c, p))),
        "CreateBlockRule" => ("Name Type Include Excludes ExpireTime Remark", Box::pin(users::create_block_rule(c, p))),
        "ModifyBlockRule" => ("Name Include Excludes ExpireTime Remark", Box::pin(users::modify_block_rule(c, p))),
        "DeleteBlockRule" => ("BlockRuleName", Box::pin(users::delete_block_rule(c, p))),
        "DescribeBlockRuleList" => ("", Box::pin(users::list_block_rules(c, p))),
        "CreateAuthorizationPolicy" => ("PolicyName PolicyVersion Priority Effect Actions Retain Qos Resources Username ClientId Ip Remark", Box::pin(policies::create(c, p))),
        "ModifyAuthorizationPolicy" => ("Id PolicyName PolicyVersion Priority Effect Actions Retain Qos Resources Username ClientId Ip Remark", Box::pin(policies::modify(c, p))),
        "DeleteAuthorizationPolicy" => ("Id", Box::pin(policies::delete(c, p))),
        "UpdateAuthorizationPolicyPriority" => ("Priorities", Box::pin(policies::set_priorities(c, p))),
        "DescribeAuthorizationPolicies" => ("", Box::pin(policies::list(c, p))),
        "CreateMessageEnrichmentRule" => ("RuleName Condition Actions Priority Status Remark", Box::pin(enrichment::create(c, p))),
        "ModifyMessageEnrichmentRule" => ("Id RuleName Condition Actions Priority Status Remark", Box::pin(enrichment::modify(c, p))),
        "DeleteMessageEnrichmentRule" => ("Id", Box::pin(enrichment::delete(c, p))),
        "UpdateMessageEnrichmentRulePriority" => ("Priorities", Box::pin(enrichment::set_priorities(c, p))),
        "DescribeMessageEnrichmentRules" => ("", Box::pin(enrichment::list(c, p))),
        "CreateDeviceIdentity" => ("DeviceId Status PrimaryKey SecondaryKey PropagatingProperties", Box::pin(identities::create(c, p))),
        "ModifyDeviceIdentity" => ("DeviceId Status PrimaryKey SecondaryKey PropagatingProperties", Box::pin(identities::modify(c, p))),
        "DeleteDeviceIdentity" => ("DeviceId", Box::pin(identities::delete(c, p))),
        "DescribeDeviceIdentity" => ("DeviceId", Box::pin(identities::describe(c, p))),
        "DescribeDeviceIdentities" => ("Offset Limit", Box::pin(identities::list(c, p))),
        "ApplyRegistrationCode" => ("", Box::pin(certificates::registration_code(c, p))),
        "RegisterCaCertificate" => ("CaCertificate VerificationCertificate Format Status", Box::pin(certificates::register_authority(c, p))),
        "DescribeCaCertificate" => ("CaSn", Box::pin(certificates::describe_authority(c, p))),
        "DescribeCaCertificates" => ("", Box::pin(certificates::list_authorities(c, p))),
        "ActivateCaCertificate" => ("CaSn", Box::pin(certificates::set_authority_state(c, p, AuthorityState::Active))),
        "DeactivateCaCertificate" => ("CaSn", Box::pin(certificates::set_authority_state(c, p, AuthorityState::Inactive))),
        "DeleteCaCertificate" => ("CaSn", Box::pin(Authority.delete(c, p))),
        "RegisterDeviceCertificate" => ("DeviceCertificate CaSn ClientId Format Status", Box::pin(certificates::register_device(c, p))),
        "DescribeDeviceCertificate" => ("DeviceCertificateSn", Box::pin(certificates::describe_device(c, p))),
        "DescribeDeviceCertificates" => ("Filters Offset Limit OrderBy", Box::pin(certificates::list_devices(c, p))),
        "ActivateDeviceCertificate" => ("DeviceCertificateSn", Box::pin(certificates::set_device_state(c, p, CertificateState::Active))),
        "DeactivateDeviceCertificate" => ("DeviceCertificateSn", Box::pin(certificates::set_device_state(c, p, CertificateState::Inactive))),
        "RevokedDeviceCertificate" => ("DeviceCertificateSn", Box::pin(certificates::set_device_state(c, p, CertificateState::Revoked))),
        "DeleteDeviceCertificate" => ("DeviceCertificateSn", Box::pin(Device.delete(c, p))),
        "DescribeClientList" => ("ClientId Number OnlineStatus MaxTimestamp", Box::pin(clients::list(c, p))),
        "DescribeClientEvents" => ("ClientId StartTime EndTime", Box::pin(clients::events(c, p))),
        "KickOutClient" => ("ClientId DeleteSession", Box::pin(clients::kick(c, p))),
        "DescribeWillMessage" => ("ClientId", Box::pin(clients::will(c, p))),
        "AddClientSubscription" => ("ClientId TopicFilter Qos", Box::pin(clients::subscribe(c, p))),
        "DeleteClientSubscription" => ("ClientId TopicFilter", Box::pin(clients::unsubscribe(c, p))),
        "DescribeSharedSubscriptionGroups" => ("", Box::pin(clients::shared_groups(c, p))),
        "DescribeSharedSubscriptionGroupsWithSubscriptions" => ("", Box::pin(clients::shared_groups_with_filters(c, p))),
        "DescribeSharedSubscriptions" => ("SharedName", Box::pin(clients::shared_filters(c, p))),
        "DescribeSharedSubscriptionClient" => ("SharedName TopicFilter", Box::pin(clients::shared_members(c, p))),
        "DescribeSharedSubscriptionLag" => ("SharedSubscription", Box::pin(clients::shared_lag(c, p))),
        "PublishMessage" => ("Payload TargetTopic TargetClientId Encoding Qos Retain", Box::pin(messages::publish(c, p))),
        "DescribeMessageByTopic" => ("Topic StartTime MaxNumber FilterExpression", Box::pin(messages::by_topic(c, p))),
        "DescribeMessageList" => ("Topic StartTime EndTime TaskRequestId Offset Limit", Box::pin(messages::list(c, p))),
        "DescribeMessageDetails" => ("MessageId Subscription", Box::pin(messages::details(c, p))),
        _ => return None,
    })
}
