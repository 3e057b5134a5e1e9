// Generated from the management API's OpenAPI document by `cargo xtask fix`. Do not edit.

declare namespace Api {
  type AccessKey = {
    "name"?: string;
    "remark"?: string;
    "revision"?: number;
    "role": "viewer" | "operator" | "admin";
    "secret_key"?: string;
    "warnings"?: Array<Api.ChangeFinding>;
  };
  type AclEntry = {
    "action": Api.ClaimedAction;
    "permission": Api.Effect;
    "qos"?: Array<number> | null;
    "retain"?: boolean | null;
    "topics"?: Array<string> | null;
  };
  type Action = "connect" | "pub" | "sub";
  type Alarm = {
    "message": string;
    "name": string;
    "node"?: string | null;
    "not_ready": boolean;
    "severity": string;
    "since": number;
    "subject": string;
  };
  type AlarmHistory = {
    "alarms": Array<Api.AlarmRecord>;
    "next"?: string | null;
    "total": number;
  };
  type AlarmRecord = (Api.Alarm) & ({
    "state": string;
    "until"?: number | null;
  });
  type Alarms = {
    "alarms": Array<Api.Alarm>;
    "unanswered": Array<string>;
  };
  type Alert = (Api.AlertExplanation) & ({
    "client_id"?: string | null;
    "fleet": string;
    "id": string;
    "kind": string;
    "message": string;
    "muted": boolean;
    "raised_at": number;
    "rule": string;
    "since": number;
  });
  type AlertEventData = (Api.AlertExplanation) & ({
    "affected_devices"?: number | null;
    "alert_id": string;
    "clientid"?: string | null;
    "event": string;
    "fleet": string;
    "index": number;
    "kind": string;
    "message": string;
    "never_connected_devices"?: number | null;
    "offline_devices"?: number | null;
    "online_devices"?: number | null;
    "ordinal": number;
    "partition": number;
    "raised_at": number;
    "reason"?: string | null;
    "rule": string;
    "since": number;
    "timestamp": number;
  });
  type AlertExplanation = {
    "caused_by_node": boolean;
    "disconnect_reason"?: string | null;
    "labels"?: { [key: string]: string } | null;
    "last_seen"?: number | null;
    "link"?: string | null;
    "summary": string;
  };
  type AlertMute = {
    "client_id"?: string;
    "client_id_pattern"?: string;
    "expires_at"?: number;
    "expires_in_s"?: number;
    "fleet": string;
    "name"?: string;
    "remark"?: string;
    "revision"?: number;
    "rule"?: string;
    "warnings"?: Array<Api.ChangeFinding>;
  };
  type AlertPage = {
    "alerts": Array<Api.Alert>;
    "cursor"?: string | null;
    "rules": Array<Api.AlertTotals>;
    "total": number;
  };
  type AlertRule = {
    "below_percent"?: number;
    "disconnects"?: number;
    "fleet": string;
    "for_s"?: number;
    "group"?: boolean;
    "group_by"?: string;
    "include_never_connected"?: boolean;
    "kind": "offline" | "silent" | "flapping" | "online_share";
    "name"?: string;
    "revision"?: number;
    "warnings"?: Array<Api.ChangeFinding>;
    "window_s"?: number;
  };
  type AlertSetup = {
    "tested": boolean;
    "warnings": Array<Api.ChangeFinding>;
  };
  type AlertTotals = {
    "fleet": string;
    "muted": number;
    "open": number;
    "rule": string;
  };
  type AlertWebhook = {
    "format"?: Api.WebhookFormat | null;
    "problem"?: string | null;
    "rule": string;
    "url": string;
  };
  type AlertWebhooks = {
    "webhooks": Array<Api.AlertWebhook>;
  };
  type AuditPage = {
    "audit": Array<Api.AuditRecord>;
    "incomplete"?: boolean;
    "next"?: number | null;
  };
  type AuditRecord = {
    "action": string;
    "at": number;
    "by": string;
    "detail": string;
    "node": string;
    "number": number;
    "object": string;
    "source": string;
  };
  type Authenticator = {
    "keys_age_s"?: number | null;
    "kind": string;
    "last_error"?: Api.AuthenticatorError | null;
    "name": string;
    "state": Api.AuthenticatorState;
  };
  type AuthenticatorError = {
    "age_s": number;
    "detail": string;
  };
  type AuthenticatorState = "ready" | "failing" | "waiting";
  type AuthenticatorStatus = (Api.Authenticator) & ({
    "accepted": number;
    "ignored": number;
    "refused": number;
    "unavailable": number;
  });
  type Authenticators = {
    "authenticators": Array<Api.Authenticator>;
  };
  type Authorities = {
    "certificate_authorities": Array<Api.CertificateAuthority>;
  };
  type AuthorityState = "ACTIVE" | "INACTIVE";
  type AutoSubscriptionRule = {
    "condition"?: {
      "client_id"?: string;
      "username"?: string;
    };
    "enabled"?: boolean;
    "name"?: string;
    "remark"?: string;
    "revision"?: number;
    "subscriptions": Array<{
      "filter": string;
      "no_local"?: boolean;
      "qos"?: number;
      "retain_as_published"?: boolean;
      "where"?: string | null;
    }>;
    "warnings"?: Array<Api.ChangeFinding>;
  };
  type Backup = string;
  type BlockKind = "client_id" | "username" | "address";
  type BlockRule = {
    "excludes": Array<string>;
    "expires_at"?: number | null;
    "include": string;
    "kind": Api.BlockKind;
    "name": string;
    "remark": string;
  };
  type BlockRules = {
    "block_rules": Array<Api.BlockRule>;
  };
  type BlockingRecord = {
    "error"?: string | null;
    "pending": number;
    "position": string;
    "record"?: Api.Record | null;
  };
  type BlockingRecords = {
    "blocking_records": Array<Api.BlockingRecord>;
  };
  type BoundCertificate = {
    "id": string;
    "state": Api.CertificateState;
  };
  type Broadcast = {
    "examples": Array<Api.BroadcastExample>;
    "reason": string;
    "subscriptions": number;
  };
  type BroadcastExample = {
    "client_id": string;
    "filter": string;
  };
  type CallIdFormat = "hex" | "number" | "none";
  type CallResult = {
    "detail"?: string | null;
    "id": string;
    "reason"?: string | null;
    "reply"?: Api.Message | null;
    "result": Api.CallState;
  };
  type CallState = "not_sent" | "acknowledged" | "answered" | "unknown";
  type CallUntil = "reply" | "ack";
  type Certificate = {
    "authority": string;
    "changed_at": number;
    "client_id"?: string | null;
    "common_name": string;
    "id": string;
    "not_after": number;
    "not_before": number;
    "registered_at": number;
    "revoked_by_list"?: boolean;
    "serial": string;
    "source": string;
    "state": Api.CertificateState;
  };
  type CertificateAuthority = {
    "certificate": string;
    "changed_at": number;
    "common_name": string;
    "id": string;
    "not_after": number;
    "not_before": number;
    "registered_at": number;
    "revoked_by_list"?: boolean;
    "state": Api.AuthorityState;
  };
  type CertificateState = "ACTIVE" | "INACTIVE" | "REVOKED" | "PENDING_ACTIVATION";
  type Certificates = {
    "certificates": Array<Api.Certificate>;
    "next"?: string | null;
  };
  type ChangeAction = "create" | "update" | "delete";
  type ChangeFinding = {
    "code": string;
    "count"?: number | null;
    "field": string;
    "message": string;
    "name": string;
    "needs_consent"?: boolean;
    "section": string;
    "severity": string;
  };
  type ChangeTarget = {
    "name": string;
    "section": string;
    "version"?: string | null;
  };
  type ClaimedAction = "connect" | "publish" | "subscribe" | "all";
  type ClearedDeadLetters = {
    "count": number;
    "next"?: string | null;
    "remaining": number;
    "warnings"?: Array<Api.RetryWarning>;
  };
  type Client = {
    "client_id": string;
    "epoch"?: number | null;
    "keep_alive"?: number | null;
    "last_disconnect"?: Api.LastDisconnect | null;
    "node"?: string | null;
    "online": boolean;
    "protocol_version"?: number | null;
    "since"?: number | null;
    "username"?: string | null;
  };
  type ClientDetails = {
    "client_id": string;
    "connection"?: Api.OpenConnection | null;
    "connections": Array<Api.RecentConnection>;
    "findings": Array<Api.Finding>;
    "presence"?: Api.ClientPresence | null;
    "queue"?: Api.Queue | null;
    "refusals": Array<Api.Refusal>;
    "registered"?: boolean;
    "session"?: Api.Session | null;
    "subscriptions": Array<Api.Subscription>;
    "unavailable": Array<string>;
    "will"?: Api.Will | null;
  };
  type ClientFleets = {
    "alerts": Array<Api.Alert>;
    "fleets": Array<string>;
    "retired": boolean;
  };
  type ClientIdRule = {
    "name"?: string;
    "revision"?: number;
    "usernames": Array<string>;
    "warnings"?: Array<Api.ChangeFinding>;
  };
  type ClientPage = {
    "clients": Array<Api.ListedClient>;
    "cursor"?: string | null;
  };
  type ClientPresence = (Api.Client) & ({
    "half_open_bound_ms"?: number | null;
    "index": number;
    "lease_ms": number;
    "partition": number;
  });
  type Cluster = {
    "formed_at": number;
    "id": string;
    "last_backup_at"?: number | null;
    "leader"?: string | null;
    "lease_ms": number;
    "members": Array<Api.Node>;
    "missing_quorum"?: string | null;
    "missing_redundancy"?: { [key: string]: string } | null;
    "name": string;
    "node": string;
    "partitions": number;
    "replicas": number;
    "version": string;
  };
  type CodeFlow = {
    "state": string;
    "url": string;
    "verifier": string;
  };
  type ConnectionTest = {
    "connected": boolean;
    "endpoint": string;
    "error"?: string | null;
    "nodes": Array<Api.NodeConnectionTest>;
    "warnings": Array<string>;
  };
  type Connections = {
    "covered_ms"?: number | null;
    "events": Array<Api.PresenceEventData>;
    "next"?: string | null;
    "online_ms"?: number | null;
    "online_share"?: number | null;
    "records_begin_at"?: number | null;
  };
  type DeadLetter = {
    "failed_at": number;
    "reason": string;
    "record"?: Api.Record | null;
  };
  type DeadLetters = {
    "dead_letters": Array<Api.DeadLetter>;
    "next"?: string | null;
  };
  type Decommissioned = {
    "client_id": string;
    "findings": Array<Api.ChangeFinding>;
    "removed": boolean;
  };
  type DeviceCredential = {
    "certificates": Array<Api.BoundCertificate>;
    "keys": boolean;
    "role"?: Api.Role | null;
    "username"?: string | null;
  };
  type DeviceFlow = {
    "device_code": string;
    "expires_in_s": number;
    "interval_s": number;
    "url": string;
    "user_code": string;
    "verifier"?: string | null;
  };
  type DeviceFlowStatus = {
    "session"?: Api.SignInSession | null;
    "slow_down": boolean;
  };
  type DeviceIdentities = {
    "device_identities": Array<Api.DeviceIdentity>;
    "next"?: string | null;
    "total": number;
  };
  type DeviceIdentity = {
    "client_id": string;
    "created_at": number;
    "enabled": boolean;
    "keyless"?: boolean | null;
    "primary_key"?: string | null;
    "properties": Array<Api.UserProperty>;
    "secondary_key"?: string | null;
    "username"?: string | null;
    "warnings"?: Array<string>;
  };
  type DeviceReport = {
    "alerts": Array<Api.Alert>;
    "client_id": string;
    "credential"?: Api.DeviceCredential | null;
    "details"?: Api.ClientDetails | null;
    "fleets": Array<string>;
    "identity"?: Api.DeviceIdentity | null;
    "labels": Array<Api.UserProperty>;
    "reason"?: string | null;
    "retired": boolean;
    "since"?: number | null;
    "state": string;
    "unavailable": Array<string>;
  };
  type Draining = {
    "draining": boolean;
  };
  type DryRun = {
    "confirm": string;
    "findings": Array<Api.ChangeFinding>;
  };
  type Effect = "allow" | "deny";
  type EndEventData = {
    "detail": string;
    "reason": string;
  };
  type EnhancementRule = {
    "actions": {
      "correlation_data"?: string | null;
      "message_expiry_interval"?: number | null;
      "response_topic"?: string | null;
      "user_property"?: Array<{
        "key": string;
        "value": string;
      }>;
    };
    "condition"?: {
      "client_id"?: string;
      "topic"?: string;
      "username"?: string;
    };
    "enabled"?: boolean;
    "name"?: string;
    "priority"?: number;
    "remark"?: string;
    "revision"?: number;
    "warnings"?: Array<Api.ChangeFinding>;
  };
  type Explained = {
    "allowed": boolean;
    "decided_by": string;
    "rule"?: string | null;
    "stored_user": boolean;
  };
  type FaultTolerance = {
    "critical_nodes": Array<string>;
    "critical_zones": Array<string>;
    "node_failures": number;
    "remedy"?: string | null;
    "stop"?: Api.StopCheck | null;
    "summary": string;
    "survives_zone_failure"?: boolean | null;
    "unavailable_groups": Array<Api.UnavailableGroup>;
  };
  type FieldChange = {
    "after"?: string | null;
    "before"?: string | null;
    "field": string;
  };
  type Finding = {
    "at"?: number | null;
    "cause": string;
    "message": string;
  };
  type Fleet = {
    "client_ids"?: Array<string>;
    "created_at"?: number;
    "name"?: string;
    "properties"?: { [key: string]: string };
    "remark"?: string;
    "revision"?: number;
    "usernames"?: Array<string>;
    "warnings"?: Array<Api.ChangeFinding>;
  };
  type FleetCountList = {
    "fleets": Array<Api.FleetCounts>;
    "not_ready": Array<string>;
  };
  type FleetCounts = {
    "alerts": number;
    "devices": number;
    "fleet": string;
    "muted_alerts": number;
    "never_connected": number;
    "never_connected_users"?: number | null;
    "offline": number;
    "online": number;
    "online_percent"?: number | null;
    "online_percent_of_all"?: number | null;
  };
  type FleetDevice = {
    "alerts": number;
    "client_id": string;
    "disconnects": number;
    "reason"?: string | null;
    "since"?: number | null;
    "state": string;
  };
  type FleetDevicePage = {
    "cursor"?: string | null;
    "devices": Array<Api.FleetDevice>;
    "total": number;
  };
  type FleetHistory = {
    "history": Array<Api.FleetPoint>;
    "interval_ms": number;
  };
  type FleetLabels = {
    "labels": Array<string>;
  };
  type FleetPoint = {
    "at": number;
    "never_connected": number;
    "offline": number;
    "online": number;
    "online_percent"?: number | null;
    "online_percent_of_all"?: number | null;
  };
  type FleetTotals = {
    "devices": number;
    "fleets": Array<string>;
    "never_connected": number;
    "offline": number;
    "online": number;
  };
  type FoundClient = (Api.Client) & ({
    "address"?: string | null;
  });
  type FoundClients = {
    "clients": Array<Api.FoundClient>;
    "next"?: string | null;
    "total": number;
  };
  type FoundSessions = {
    "next"?: string | null;
    "sessions": Array<Api.Session>;
    "total": number;
  };
  type FoundSubscription = {
    "active": boolean;
    "client_id": string;
    "filter": string;
    "node"?: string | null;
    "qos": number;
    "where"?: string | null;
  };
  type FoundSubscriptions = {
    "next"?: string | null;
    "subscriptions": Array<Api.FoundSubscription>;
    "total": number;
    "unanswered": Array<string>;
  };
  type GapEventData = {
    "code": string;
    "detail": string;
    "partition": number;
  };
  type GivenAlertSetup = {
    "fleet"?: { [key: string]: unknown } | null;
    "remove_webhook"?: boolean;
    "rule": { [key: string]: unknown };
    "webhook"?: Api.GivenWebhook | null;
  };
  type GivenAuthority = {
    "certificate": string;
    "state"?: Api.AuthorityState;
    "verification_certificate"?: string | null;
  };
  type GivenAuthorityState = {
    "state": Api.AuthorityState;
  };
  type GivenBlockRule = {
    "excludes"?: Array<string>;
    "expires_at"?: number | null;
    "expires_in_s"?: number | null;
    "include": string;
    "kind": Api.BlockKind;
    "name"?: string | null;
    "remark"?: string;
  };
  type GivenCall = {
    "id_format"?: Api.CallIdFormat;
    "payload"?: string | null;
    "payload_base64"?: string | null;
    "properties"?: Api.Properties;
    "reply_topic"?: string | null;
    "timeout_ms"?: number | null;
    "topic": string;
    "until"?: Api.CallUntil;
    "wait"?: boolean;
  };
  type GivenCertificate = {
    "certificate": string;
    "client_id"?: string | null;
    "dry_run"?: boolean;
    "state"?: Api.CertificateState | null;
  };
  type GivenCertificateFields = {
    "common_name"?: string | null;
    "country"?: string | null;
    "organization"?: string | null;
    "organizational_unit"?: string | null;
    "serial_number"?: string | null;
    "state"?: string | null;
  };
  type GivenCertificateState = {
    "state": Api.CertificateState;
  };
  type GivenCodeFlow = {
    "provider": string;
    "redirect_uri": string;
  };
  type GivenDeviceCode = {
    "device_code": string;
    "provider": string;
    "verifier"?: string | null;
  };
  type GivenDeviceFlow = {
    "provider": string;
  };
  type GivenIdentity = {
    "client_id"?: string | null;
    "created_at"?: number | null;
    "device"?: { [key: string]: unknown } | null;
    "enabled"?: boolean | null;
    "keyless"?: boolean | null;
    "merge_properties"?: boolean | null;
    "primary_key"?: string | null;
    "properties"?: Array<Api.UserProperty> | null;
    "regenerate"?: Array<Api.KeyName>;
    "secondary_key"?: string | null;
    "username"?: string | null;
    "warnings"?: Array<string>;
  };
  type GivenImportedUser = {
    "password"?: string | null;
    "password_hash"?: string | null;
    "username": string;
  };
  type GivenKicks = {
    "client_ids": Array<string>;
    "delete_session"?: boolean;
  };
  type GivenLoginRefresh = {
    "client_id"?: string | null;
    "username"?: string | null;
  };
  type GivenManifest = {
    "discard_records"?: boolean;
    "manifest": Api.Manifest;
    "planned"?: Array<Api.ChangeTarget>;
    "prune"?: boolean;
    "prune_sections"?: Array<string> | null;
    "without_passwords"?: boolean;
  };
  type GivenMessage = {
    "client_id"?: string | null;
    "dry_run"?: boolean;
    "payload"?: string | null;
    "payload_base64"?: string | null;
    "properties"?: Api.Properties;
    "qos"?: number;
    "retain"?: boolean;
    "topic": string;
  };
  type GivenPassword = {
    "overlap_s"?: number | null;
    "password": string;
    "reject_weak_password"?: boolean;
  };
  type GivenPasswordCheck = {
    "password": string;
    "username": string;
  };
  type GivenPasswordChecks = {
    "users": Array<Api.GivenPasswordCheck>;
  };
  type GivenPlace = {
    "place": number;
  };
  type GivenPolicy = {
    "actions": Array<Api.Action>;
    "client_id"?: string | null;
    "effect": Api.Effect;
    "ip"?: string | null;
    "name"?: string | null;
    "qos"?: Array<number> | null;
    "resources"?: Array<string>;
    "retain"?: number;
    "username"?: string | null;
  };
  type GivenPolicyChange = {
    "delete"?: string | null;
    "dry_run"?: boolean;
    "move"?: string | null;
    "place"?: number | null;
    "set"?: Array<Api.GivenPolicy> | null;
  };
  type GivenPolicyImport = {
    "dry_run"?: boolean;
    "place"?: number | null;
    "policies": Array<Api.GivenPolicy>;
    "prefix": string;
    "replace"?: boolean;
  };
  type GivenProviderTest = {
    "jwt"?: string | null;
    "redirect_uri": string;
  };
  type GivenQuestion = {
    "acl"?: Array<Api.AclEntry> | null;
    "action": Api.Action;
    "certificate"?: Api.GivenCertificateFields | null;
    "client_id"?: string | null;
    "ip"?: string | null;
    "qos"?: number;
    "retain"?: boolean;
    "role"?: Api.Role | null;
    "superuser"?: boolean;
    "topic"?: string | null;
    "username"?: string;
  };
  type GivenRetirement = {
    "client_ids"?: Array<string>;
    "offline_for_s"?: number | null;
  };
  type GivenRollCall = {
    "client_ids": Array<string>;
  };
  type GivenSessionRemoval = {
    "after"?: string | null;
    "all"?: boolean;
    "as_of"?: number | null;
    "client_id"?: string | null;
    "dry_run"?: boolean;
    "offline_for_s"?: number | null;
    "username"?: string | null;
  };
  type GivenSignInCode = {
    "code": string;
    "issuer"?: string | null;
    "provider": string;
    "redirect_uri": string;
    "verifier": string;
  };
  type GivenSubscription = {
    "filter"?: string | null;
    "no_local"?: boolean;
    "qos"?: number;
    "retain_as_published"?: boolean;
    "subscription_id"?: number | null;
    "where"?: string | null;
  };
  type GivenToken = {
    "expires_at"?: number | null;
    "expires_in_s"?: number | null;
    "fleets"?: Array<string> | null;
    "remark"?: string;
    "role": Api.Role;
    "scopes"?: Array<Api.Scope> | null;
  };
  type GivenUser = {
    "overlap_s"?: number | null;
    "password"?: string | null;
    "reject_weak_password"?: boolean;
    "role"?: Api.Role | null;
    "username"?: string | null;
  };
  type GivenUserChange = {
    "delete"?: boolean;
    "password"?: string | null;
    "role"?: Api.Role | null;
    "username": string;
    "version"?: string | null;
  };
  type GivenUserChanges = {
    "users": Array<Api.GivenUserChange>;
  };
  type GivenUserDeletion = {
    "usernames": Array<string>;
  };
  type GivenUserImport = {
    "dry_run"?: boolean;
    "replace"?: boolean;
    "users": Array<Api.GivenImportedUser>;
  };
  type GivenWebhook = {
    "format"?: Api.WebhookFormat | null;
    "headers"?: { [key: string]: string } | null;
    "routing_key"?: string | null;
    "skip_test"?: boolean;
    "url": string;
  };
  type HistorySetting = {
    "age_s"?: number;
    "bytes_max"?: number;
    "connections"?: boolean;
    "filters"?: Array<string>;
    "name"?: string;
    "revision"?: number;
    "warnings"?: Array<Api.ChangeFinding>;
  };
  type HttpSink = {
    "batch_records"?: number;
    "concurrency"?: number;
    "enabled"?: boolean;
    "headers"?: { [key: string]: string } | null;
    "initial_load"?: boolean;
    "key"?: string;
    "mode"?: "binary" | "structured" | "batch";
    "name"?: string;
    "password"?: string | null;
    "remark"?: string;
    "revision"?: number;
    "spool_bytes_max"?: number;
    "timeout_ms"?: number;
    "tls"?: {
      "ca"?: string | null;
      "certificate"?: string | null;
      "key"?: string | null;
    } | null;
    "token"?: string | null;
    "topic"?: string | null;
    "type": "http";
    "url"?: string;
    "username"?: string | null;
    "value"?: string | null;
    "via_users"?: Array<string> | null;
    "warnings"?: Array<Api.ChangeFinding>;
    "when_full"?: "reject" | "drop";
  };
  type IdentityLines = string;
  type IdentityProvider = {
    "audiences"?: Array<string>;
    "ca"?: string | null;
    "client_id"?: string | null;
    "client_secret"?: string | null;
    "issuer": string;
    "jwks_url"?: string | null;
    "name"?: string;
    "name_claim"?: string | null;
    "request_scopes"?: Array<string> | null;
    "revision"?: number;
    "rules": Array<{
      "claims": { [key: string]: string };
      "fleets"?: Array<string> | null;
      "role": string;
      "scopes"?: Array<string> | null;
    }>;
    "session_s"?: number;
    "warnings"?: Array<Api.ChangeFinding>;
  };
  type IgnoredValue = {
    "origin": string;
    "remedy": string;
    "value"?: string | null;
  };
  type Imported = {
    "created": number;
    "unchanged": number;
    "updated": number;
    "warnings"?: Array<string>;
  };
  type ImportedPolicies = {
    "findings"?: Array<Api.ChangeFinding>;
    "place": number;
    "result": string;
  };
  type ImportedUser = {
    "detail"?: string | null;
    "result": string;
    "role"?: Api.Role | null;
    "username": string;
  };
  type ImportedUsers = {
    "users": Array<Api.ImportedUser>;
  };
  type Issued = (Api.Token) & ({
    "token": string;
  });
  type KafkaSink = {
    "batch_records"?: number;
    "bootstrap_servers"?: Array<string>;
    "compression"?: "none" | "gzip" | "snappy" | "lz4";
    "enabled"?: boolean;
    "initial_load"?: boolean;
    "key"?: string;
    "key_partitions"?: number | null;
    "name"?: string;
    "password"?: string | null;
    "remark"?: string;
    "revision"?: number;
    "sasl_mechanism"?: "PLAIN" | "SCRAM-SHA-256" | "SCRAM-SHA-512";
    "spool_bytes_max"?: number;
    "tls"?: {
      "ca"?: string | null;
      "certificate"?: string | null;
      "key"?: string | null;
    } | null;
    "tombstones"?: boolean;
    "topic"?: string | null;
    "type": "kafka";
    "username"?: string | null;
    "value"?: string | null;
    "via_users"?: Array<string> | null;
    "warnings"?: Array<Api.ChangeFinding>;
    "when_full"?: "reject" | "drop";
  };
  type KafkaSource = {
    "bootstrap_servers"?: Array<string>;
    "enabled"?: boolean;
    "group_id"?: string | null;
    "name"?: string;
    "password"?: string | null;
    "qos"?: number | null;
    "remark"?: string;
    "retain"?: boolean | null;
    "revision"?: number;
    "sasl_mechanism"?: "PLAIN" | "SCRAM-SHA-256" | "SCRAM-SHA-512";
    "start_from"?: "earliest" | "latest";
    "tls"?: {
      "ca"?: string | null;
      "certificate"?: string | null;
      "key"?: string | null;
    } | null;
    "topic"?: string;
    "topics"?: Array<string>;
    "type": "kafka";
    "username"?: string | null;
    "warnings"?: Array<Api.ChangeFinding>;
  };
  type KeepAliveChanged = {
    "keepalive": number;
    "success": boolean;
  };
  type KeyName = "primary_key" | "secondary_key";
  type Kicks = {
    "kicked": number;
    "skipped": number;
    "unconfirmed": Array<string>;
  };
  type LabelCount = {
    "devices": number;
    "never_connected": number;
    "offline": number;
    "online": number;
    "online_percent_of_all": number;
    "value"?: string | null;
  };
  type LabelCounts = {
    "label": string;
    "total": number;
    "values": Array<Api.LabelCount>;
  };
  type LastDisconnect = {
    "at": number;
    "reason": string;
  };
  type LastRejection = {
    "at": number;
    "code": string;
    "reason": string;
  };
  type Leaving = {
    "leaving": boolean;
  };
  type Level = {
    "directives": string;
  };
  type Limit = {
    "demand": number;
    "granted": number;
    "limit": number;
    "name": string;
    "nodes": Array<Api.Part>;
  };
  type LimitSetting = {
    "burst_percent"?: number;
    "client_queue_bytes"?: number;
    "client_queue_messages"?: number;
    "connections"?: number;
    "connects_per_second"?: number;
    "inbox_bytes"?: number;
    "keep_alive_max_s"?: number;
    "messages_per_second"?: number;
    "name"?: string;
    "queue_full"?: "wait" | "drop_newest" | "drop_oldest" | "reject";
    "revision"?: number;
    "session_expiry_max_s"?: number;
    "subscribes_per_second"?: number;
    "subscriptions"?: number;
    "unsubscribes_per_second"?: number;
    "warnings"?: Array<Api.ChangeFinding>;
    "will_connects_per_second"?: number;
  };
  type ListedClient = (Api.Client) & ({
    "index": number;
    "partition": number;
  });
  type ListenerStatus = {
    "accepting": boolean;
    "address": string;
    "connections"?: number | null;
    "name": string;
    "tls": boolean;
  };
  type Load = {
    "connects_per_second": number;
    "dropped_per_second": number;
    "online": number;
    "queries_per_second": number;
    "queued_messages": number;
    "received_per_second": number;
    "refused_per_second": number;
    "sent_per_second": number;
    "sessions": number;
    "subscriptions": number;
  };
  type LoadPoint = (Api.Load) & ({
    "at": number;
  });
  type LoginRefresh = {
    "changed": number;
    "deferred": number;
    "finished": boolean;
    "id": string;
    "revoked": number;
    "unchanged": number;
  };
  type Manifest = {
    "entries": Array<Api.ManifestEntry>;
    "sections": Array<string>;
  };
  type ManifestChange = {
    "action": Api.ChangeAction;
    "fields": Array<Api.FieldChange>;
    "target": Api.ChangeTarget;
  };
  type ManifestEntry = {
    "fields": { [key: string]: unknown };
    "name": string;
    "references"?: Array<string>;
    "section": string;
  };
  type ManifestPlan = {
    "administrators": Array<string>;
    "caller"?: string | null;
    "changes": Array<Api.ManifestChange>;
    "errors": Array<Api.ChangeFinding>;
    "findings"?: Array<Api.ChangeFinding>;
    "warnings": Array<Api.ChangeFinding>;
  };
  type Message = {
    "payload"?: string | null;
    "payload_base64"?: string | null;
    "payload_hidden"?: boolean;
    "properties": Api.Properties;
    "qos": number;
    "retain": boolean;
    "topic": string;
  };
  type MessageLine = (Api.Message) & ({
    "at": number;
  });
  type Messages = {
    "messages": Array<Api.Record>;
    "next"?: string | null;
    "records_begin_at"?: number | null;
  };
  type MissingDevice = {
    "client_id": string;
    "labels": { [key: string]: string };
    "last_seen"?: number | null;
    "reason"?: string | null;
    "rejection"?: Api.LastRejection | null;
    "state": string;
    "username"?: string | null;
  };
  type MissingUser = {
    "rejection"?: Api.LastRejection | null;
    "username": string;
  };
  type MqttSink = {
    "batch_records"?: number;
    "clear_retain"?: boolean;
    "client_id"?: string | null;
    "enabled"?: boolean;
    "exact_client_id"?: boolean;
    "fallback_urls"?: Array<string>;
    "initial_load"?: boolean;
    "keep_alive_s"?: number | null;
    "key"?: string;
    "name"?: string;
    "notification"?: {
      "retain"?: boolean;
      "topic"?: string;
    } | null;
    "packet_bytes_max"?: number | null;
    "password"?: string | null;
    "prefixes"?: Array<{
      "add"?: string;
      "filter": string;
      "remove"?: string;
    }>;
    "remark"?: string;
    "resend_retained"?: boolean;
    "revision"?: number;
    "single_connection"?: boolean | null;
    "source"?: string | null;
    "spool_bytes_max"?: number;
    "strict_order"?: boolean;
    "timeout_ms"?: number;
    "tls"?: {
      "ca"?: string | null;
      "certificate"?: string | null;
      "key"?: string | null;
    } | null;
    "topic"?: string | null;
    "type": "mqtt";
    "url"?: string;
    "username"?: string | null;
    "value"?: string | null;
    "version"?: "5" | "3.1.1";
    "via_users"?: Array<string> | null;
    "warnings"?: Array<Api.ChangeFinding>;
    "when_full"?: "reject" | "drop";
  };
  type MqttSource = {
    "bridge"?: boolean;
    "clean_session"?: boolean;
    "client_id"?: string | null;
    "drop_point_to_point"?: boolean;
    "enabled"?: boolean;
    "fallback_urls"?: Array<string>;
    "filters"?: Array<string>;
    "keep_alive_s"?: number | null;
    "name"?: string;
    "notification"?: {
      "retain"?: boolean;
      "topic"?: string;
    } | null;
    "password"?: string | null;
    "prefixes"?: Array<{
      "add"?: string;
      "filter": string;
      "remove"?: string;
    }>;
    "qos"?: number | null;
    "remark"?: string;
    "retain"?: boolean | null;
    "revision"?: number;
    "session_expiry_s"?: number;
    "timeout_ms"?: number;
    "tls"?: {
      "ca"?: string | null;
      "certificate"?: string | null;
      "key"?: string | null;
    } | null;
    "topic"?: string;
    "type": "mqtt";
    "url"?: string;
    "username"?: string | null;
    "version"?: "5" | "3.1.1";
    "warnings"?: Array<Api.ChangeFinding>;
  };
  type Node = {
    "alive": boolean;
    "draining": boolean;
    "id": number;
    "incarnation"?: number | null;
    "leaving": boolean;
    "mesh": string;
    "name": string;
    "partitions": number;
    "votes": boolean;
    "zone"?: string | null;
  };
  type NodeConnectionTest = {
    "connected"?: boolean | null;
    "error"?: string | null;
    "node": string;
  };
  type NodeLoad = (Api.Load) & ({
    "node": string;
  });
  type NodeSetting = {
    "description": string;
    "ignored"?: Api.IgnoredValue | null;
    "key": string;
    "origin": string;
    "value"?: string | null;
  };
  type NodeSettings = {
    "node": string;
    "settings": Array<Api.NodeSetting>;
  };
  type NodeStatus = {
    "authenticators": Array<Api.AuthenticatorStatus>;
    "connections_capacity": number;
    "cpu_cores": number;
    "cpu_percent"?: number | null;
    "disk_total_bytes"?: number | null;
    "disk_used_bytes"?: number | null;
    "listeners": Array<Api.ListenerStatus>;
    "memory_bytes"?: number | null;
    "memory_limit_bytes"?: number | null;
    "node": string;
    "uptime_ms": number;
    "version": string;
  };
  type NodeStatuses = {
    "nodes": Array<Api.NodeStatus>;
    "unanswered": Array<string>;
  };
  type Nodes = {
    "nodes": Array<Api.Node>;
  };
  type Notice = {
    "message": string;
    "notice": string;
  };
  type OnlineStatus = {
    "online": boolean;
  };
  type OpenConnection = {
    "address": string;
    "connected_at": number;
    "in_flight": number;
    "keep_alive": number;
    "node": string;
    "protocol_version": number;
    "received"?: Api.Traffic | null;
    "sent"?: Api.Traffic | null;
    "username": string;
  };
  type PacketLine = {
    "address": string;
    "at": number;
    "client_id": string;
    "direction": string;
    "node": string;
    "packet": string;
    "payload"?: string | null;
    "payload_base64"?: string | null;
    "summary": string;
    "topic"?: string | null;
  };
  type Part = {
    "demand": number;
    "granted": number;
    "id": number;
    "node"?: string | null;
  };
  type Partition = {
    "lags": Array<number | null>;
    "leader"?: number | null;
    "moving": boolean;
    "partition": number;
    "replicas": Array<number>;
  };
  type Partitions = {
    "partitions": Array<Api.Partition>;
  };
  type PasswordChecks = {
    "checked": number;
    "different": Array<Api.ChangeTarget>;
  };
  type Person = {
    "name": string;
    "provider": string;
    "subject": string;
  };
  type Policies = {
    "policies": Array<Api.Policy>;
    "unreachable"?: Array<Api.UnreachablePolicy>;
  };
  type Policy = {
    "actions": Array<Api.Action>;
    "client_id"?: string | null;
    "effect": Api.Effect;
    "ip"?: string | null;
    "name": string;
    "qos": Array<number>;
    "resources": Array<string>;
    "retain": number;
    "username"?: string | null;
  };
  type PolicyChangeResult = {
    "findings"?: Array<Api.ChangeFinding>;
    "impact"?: Api.PolicyImpact | null;
    "order": Array<string>;
    "unreachable": Array<Api.UnreachablePolicy>;
    "with_share_prefix": Array<string>;
  };
  type PolicyImpact = {
    "clients_affected": number;
    "clients_checked": number;
    "clients_losing_connect": number;
    "clients_losing_publish": number;
    "complete": boolean;
    "examples": Array<string>;
    "subscriptions_removed": number;
    "subscriptions_resumed": number;
    "subscriptions_suspended": number;
    "unanswered": Array<string>;
  };
  type PositionEventData = {
    "through": Array<number>;
  };
  type PostgresSink = {
    "batch_records"?: number;
    "columns"?: { [key: string]: string };
    "create_table"?: Array<{
      "name": string;
      "type": string;
    }>;
    "enabled"?: boolean;
    "initial_load"?: boolean;
    "key"?: string;
    "name"?: string;
    "online_column"?: string | null;
    "password"?: string | null;
    "position_table"?: string | null;
    "remark"?: string;
    "revision"?: number;
    "spool_bytes_max"?: number;
    "table"?: string;
    "timeout_ms"?: number;
    "tls"?: {
      "ca"?: string | null;
      "certificate"?: string | null;
      "key"?: string | null;
    } | null;
    "topic"?: string | null;
    "type": "postgres";
    "upsert_key"?: Array<string>;
    "upsert_version"?: string | null;
    "url"?: string;
    "username"?: string | null;
    "value"?: string | null;
    "via_users"?: Array<string> | null;
    "warnings"?: Array<Api.ChangeFinding>;
    "when_full"?: "reject" | "drop";
  };
  type PresenceEventData = {
    "clean_start"?: boolean | null;
    "clientid": string;
    "connected_at"?: number | null;
    "disconnected_at"?: number | null;
    "epoch": number;
    "event": string;
    "expiry_interval"?: number | null;
    "index": number;
    "keepalive"?: number | null;
    "node"?: string | null;
    "online": boolean;
    "ordinal": number;
    "partition": number;
    "peername"?: string | null;
    "prev_epoch"?: number | null;
    "proto_ver"?: number | null;
    "reason"?: string | null;
    "synthetic": boolean;
    "timestamp": number;
    "username"?: string | null;
  };
  type PreviousPassword = {
    "client_ids": Array<string>;
    "connections": number;
    "ends_at": number;
    "logins": Array<Api.PreviousPasswordLogin>;
    "missing_nodes": Array<string>;
    "next"?: string | null;
  };
  type PreviousPasswordLogin = {
    "address": string;
    "at": number;
    "client_id"?: string | null;
  };
  type Problem = {
    "code": string;
    "detail": string;
    "may_have_happened"?: boolean | null;
    "position"?: number | null;
    "status": number;
    "success"?: boolean | null;
    "title": string;
    "type": string;
  };
  type Properties = {
    "content_type"?: string | null;
    "correlation_data_base64"?: string | null;
    "message_expiry_interval"?: number | null;
    "payload_format_indicator"?: number | null;
    "response_topic"?: string | null;
    "user_properties"?: Array<Api.UserProperty>;
  };
  type ProviderCheck = {
    "detail": string;
    "name": string;
    "passed": boolean;
  };
  type ProviderTest = {
    "checks": Array<Api.ProviderCheck>;
  };
  type Published = {
    "matched": boolean;
  };
  type Queue = {
    "cursor"?: string | null;
    "messages": Array<Api.QueuedMessage>;
    "total": number;
  };
  type QueuedMessage = (Api.Message) & ({
    "bytes": number;
  });
  type Quota = {
    "burst_percent": number;
    "limits": Array<Api.Limit>;
  };
  type Readiness = {
    "ready": boolean;
    "reasons": Array<string>;
  };
  type Rebalance = {
    "coordinator": string;
    "disconnected": number;
    "include_clean_sessions": boolean;
    "rate": number;
    "reason"?: string | null;
    "reconnected": number;
    "started_at": number;
    "state": string;
  };
  type RebalanceNode = {
    "available": number;
    "connections": number;
    "node": string;
  };
  type RebalanceRequest = {
    "include_clean_sessions"?: boolean;
    "rate"?: number | null;
  };
  type RebalanceResponse = {
    "nodes": Array<Api.RebalanceNode>;
    "rebalance"?: Api.Rebalance | null;
    "unanswered": Array<string>;
  };
  type RecentConnection = {
    "address": string;
    "connected_at": number;
    "disconnected_at"?: number | null;
    "node": string;
    "reason"?: string | null;
  };
  type Recipient = {
    "client_id": string;
    "reason"?: string | null;
    "reason_is_inferred"?: boolean;
    "result": string;
    "steps": Array<Api.TraceStep>;
  };
  type Record = (Api.Message) & ({
    "address": string;
    "at": number;
    "client_id": string;
    "id": string;
    "username": string;
  });
  type Refusal = {
    "action": string;
    "address": string;
    "at": number;
    "cause": string;
    "client_id"?: string | null;
    "code": string;
    "node": string;
    "rule"?: string | null;
    "times": number;
    "topic"?: string | null;
    "username"?: string | null;
    "why": string;
  };
  type Refusals = {
    "cursor"?: string | null;
    "refusals": Array<Api.Refusal>;
    "unanswered": Array<string>;
  };
  type RemovedSessions = {
    "as_of": number;
    "examples": Array<string>;
    "next"?: string | null;
    "queued_bytes": number;
    "queued_messages": number;
    "sessions": number;
    "skipped": number;
  };
  type ReplicaCount = {
    "replicas": number;
  };
  type RepublishSink = {
    "batch_records"?: number;
    "content_type"?: string | null;
    "correlation_data"?: string | null;
    "enabled"?: boolean;
    "initial_load"?: boolean;
    "keep_properties"?: boolean;
    "key"?: string;
    "message_expiry_s"?: string | number | boolean;
    "name"?: string;
    "ordered"?: boolean;
    "qos"?: string | number | boolean;
    "remark"?: string;
    "response_topic"?: string | null;
    "retain"?: string | number | boolean;
    "revision"?: number;
    "skip_rules"?: boolean;
    "spool_bytes_max"?: number;
    "topic"?: string | null;
    "type": "republish";
    "user_properties"?: { [key: string]: string };
    "user_properties_from"?: string | null;
    "utf8_payload"?: string | number | boolean;
    "value"?: string | null;
    "via_users"?: Array<string> | null;
    "warnings"?: Array<Api.ChangeFinding>;
    "when_full"?: "reject" | "drop";
  };
  type ResourceKindInfo = {
    "body_bytes_max": number;
    "count": number;
    "count_max": number;
    "description": string;
    "example": { [key: string]: unknown };
    "kind": string;
    "read_role": string;
    "secret_fields": Array<string>;
    "singular": string;
    "write_role": string;
  };
  type ResourceKinds = {
    "kinds": Array<Api.ResourceKindInfo>;
  };
  type Restored = {
    "accounts": number;
    "backup": string;
    "clients": number;
    "cluster": string;
    "device_identities": number;
    "messages": number;
    "queued_messages": number;
    "sessions": number;
    "warnings"?: Array<string>;
  };
  type Resync = {
    "client_ids"?: Array<string>;
  };
  type RetainedCleared = {
    "cursor"?: string | null;
    "deleted": number;
  };
  type RetainedMessage = (Api.Message) & ({
    "client_id"?: string | null;
    "stored_at"?: number | null;
  });
  type RetainedMessages = {
    "cursor"?: string | null;
    "retained": Array<Api.RetainedMessage>;
    "total"?: number | null;
  };
  type RetiredDevices = {
    "not_members": Array<string>;
    "online": Array<string>;
    "retired": number;
  };
  type RetryWarning = {
    "count": number;
    "message": string;
  };
  type RevocationList = {
    "id": string;
    "issuer": string;
    "next_update"?: number | null;
    "number"?: string | null;
    "serials": number;
    "stale": boolean;
    "this_update": number;
  };
  type RevocationListFile = string;
  type RevocationLists = {
    "revocation_lists": Array<Api.RevocationList>;
  };
  type RocketmqSink = {
    "access_key"?: string | null;
    "batch_records"?: number;
    "batch_requests"?: boolean;
    "enabled"?: boolean;
    "endpoint"?: string;
    "initial_load"?: boolean;
    "key"?: string;
    "name"?: string;
    "namespace"?: string;
    "remark"?: string;
    "revision"?: number;
    "secret_key"?: string | null;
    "spool_bytes_max"?: number;
    "tls"?: {
      "ca"?: string | null;
      "certificate"?: string | null;
      "key"?: string | null;
    } | null;
    "topic"?: string | null;
    "type": "rocketmq";
    "value"?: string | null;
    "via_users"?: Array<string> | null;
    "warnings"?: Array<Api.ChangeFinding>;
    "when_full"?: "reject" | "drop";
  };
  type RocketmqSource = {
    "access_key"?: string | null;
    "consumer_group"?: string;
    "enabled"?: boolean;
    "endpoint"?: string;
    "name"?: string;
    "namespace"?: string;
    "qos"?: number | null;
    "remark"?: string;
    "retain"?: boolean | null;
    "revision"?: number;
    "secret_key"?: string | null;
    "tls"?: {
      "ca"?: string | null;
      "certificate"?: string | null;
      "key"?: string | null;
    } | null;
    "topic"?: string;
    "topics"?: Array<string>;
    "type": "rocketmq";
    "warnings"?: Array<Api.ChangeFinding>;
  };
  type Role = "client" | "viewer" | "operator" | "admin";
  type RollCall = {
    "categories": Array<Api.RollCallCategory>;
    "devices": number;
    "missing": Array<Api.MissingDevice>;
    "missing_users": Array<Api.MissingUser>;
    "never_connected": number;
    "never_connected_users": number;
    "next"?: string | null;
    "offline": number;
    "online": number;
    "summary": string;
    "unanswered": Array<string>;
    "values": Array<Api.LabelCount>;
  };
  type RollCallCategory = {
    "best_effort": boolean;
    "category": string;
    "devices": number;
    "reason"?: string | null;
  };
  type Routing = {
    "broadcast": Array<Api.Broadcast>;
    "broadcast_filters": number;
    "folded": number;
    "inbox_broadcast": number;
    "inbox_folded": number;
    "pattern_routes": boolean;
    "unanswered": Array<string>;
  };
  type Rule = {
    "dialect"?: "rollcall" | "emqx" | "aws";
    "enabled"?: boolean;
    "keep_input_bytes"?: number;
    "name"?: string;
    "remark"?: string;
    "revision"?: number;
    "sinks": Array<string>;
    "sql": string;
    "warnings"?: Array<Api.ChangeFinding>;
  };
  type RuleCounterList = {
    "rules": Array<Api.RuleCounters>;
    "unanswered": Array<string>;
  };
  type RuleCounters = {
    "failed": number;
    "filtered": number;
    "last_error"?: string | null;
    "matched": number;
    "name": string;
  };
  type RuleTest = {
    "dialect"?: string | null;
    "message": Api.GivenMessage;
    "sql": string;
    "username"?: string;
  };
  type RuleTestResult = {
    "matched": boolean;
    "output"?: { [key: string]: unknown } | null;
    "outputs"?: Array<unknown>;
    "rejected_by"?: string | null;
    "sample_payload"?: string | null;
    "sample_topic"?: string | null;
    "warnings"?: Array<Api.ChangeFinding>;
  };
  type Scope = "status" | "call" | "publish" | "read" | "plan";
  type Session = {
    "client_id": string;
    "connected": boolean;
    "dropped_messages": number;
    "expires_in_ms"?: number | null;
    "expiry_s": number;
    "queued_bytes": number;
    "queued_messages": number;
    "subscriptions": number;
    "username": string;
  };
  type Sessions = {
    "next"?: string | null;
    "sessions": Array<Api.Session>;
  };
  type SetOfTDMQAttributes = {
    "created_at"?: number | null;
    "id"?: number | null;
    "name"?: string;
    "object"?: string;
    "priority"?: number | null;
    "remark"?: string;
    "revision"?: number;
    "updated_at"?: number | null;
    "warnings"?: Array<Api.ChangeFinding>;
  };
  type SharedGroup = {
    "condition_id"?: string | null;
    "filter": string;
    "group": string;
    "lag": number;
    "members": Array<Api.SharedGroupMember>;
    "more_members": boolean;
  };
  type SharedGroupMember = {
    "client_id": string;
    "connected": boolean;
    "lag": number;
    "node": string;
  };
  type SharedGroups = {
    "next"?: string | null;
    "shared_groups": Array<Api.SharedGroup>;
    "unanswered": Array<string>;
  };
  type SheetCheck = {
    "columns": Array<Api.SheetColumn>;
    "deleted_users": number;
    "devices": number;
    "errors": Array<Api.SheetError>;
    "existing_devices": number;
    "existing_users": number;
    "next"?: number | null;
    "plan": Api.DryRun;
    "users": number;
    "warnings": Array<string>;
  };
  type SheetColumn = {
    "examples": Array<string>;
    "kind": string;
    "label"?: string | null;
    "name": string;
    "number": number;
    "secret": boolean;
  };
  type SheetError = {
    "message": string;
    "rows": Array<number>;
  };
  type SheetFile = string;
  type SheetImported = {
    "confirm"?: string | null;
    "identities": Api.Imported;
    "next"?: number | null;
    "users": Api.Imported;
  };
  type SheetPreview = {
    "client_ids": Array<string>;
    "columns": Array<Api.SheetColumn>;
    "errors": Array<Api.SheetError>;
    "warnings": Array<string>;
  };
  type SignInOptions = {
    "caller"?: Api.SignInUser | null;
    "providers": Array<string>;
  };
  type SignInSession = {
    "expires_at": number;
    "token": string;
    "user": Api.SignInUser;
  };
  type SignInUser = {
    "name": string;
    "role": Api.Role;
  };
  type Sink = Api.HttpSink | Api.KafkaSink | Api.MqttSink | Api.PostgresSink | Api.RepublishSink | Api.RocketmqSink;
  type SinkDrops = {
    "deleted": number;
    "expired": number;
    "spool_full": number;
  };
  type SinkStatus = {
    "accepted": number;
    "dead": number;
    "delivered": number;
    "dropped": Api.SinkDrops;
    "endpoint": string;
    "error"?: string | null;
    "failing_nodes": Array<string>;
    "incomplete_rows": number;
    "loading": boolean;
    "name": string;
    "oldest_pending_age_ms"?: number | null;
    "pending": number;
    "problems": Array<string>;
    "repaired_rows": number;
    "spool_bytes": number;
    "spool_bytes_max": number;
    "spool_full": boolean;
    "state": string;
  };
  type SlowSubscriber = {
    "client_id": string;
    "delay_ms": number;
    "dropped_messages": number;
    "in_flight": number;
    "node": string;
    "queued_messages": number;
  };
  type SlowSubscribers = {
    "cursor"?: string | null;
    "subscribers": Array<Api.SlowSubscriber>;
    "total": number;
    "unanswered": Array<string>;
  };
  type Source = Api.KafkaSource | Api.MqttSource | Api.RocketmqSource;
  type SourceDeadLetter = {
    "failed_at": number;
    "reason": string;
    "record": Api.SourceRecord;
    "truncated": boolean;
  };
  type SourceDeadLetters = {
    "dead_letters": Array<Api.SourceDeadLetter>;
    "next"?: string | null;
  };
  type SourceRecord = (Api.Message) & ({
    "key": string;
    "offset"?: number | null;
    "partition"?: number | null;
  });
  type SourceStatus = {
    "dead": number;
    "dropped": number;
    "endpoint": string;
    "error"?: string | null;
    "failing_nodes": Array<string>;
    "name": string;
    "not_stored": number;
    "published": number;
    "retrying": number;
    "spool_bytes": number;
    "spool_bytes_max": number;
    "state": string;
  };
  type StalledEventData = {
    "partitions": Array<number>;
  };
  type Statistics = {
    "history": Array<Api.LoadPoint>;
    "interval_ms": number;
    "nodes": Array<Api.NodeLoad>;
    "totals": Api.Load;
    "unanswered": Array<string>;
  };
  type StatusBatch = {
    "results": Array<Api.StatusBatchEntry>;
  };
  type StatusBatchEntry = {
    "client_id": string;
    "epoch"?: number | null;
    "index": number;
    "node"?: string | null;
    "online": boolean;
    "partition": number;
  };
  type StatusBatchRequest = {
    "client_ids": Array<string>;
  };
  type StopCheck = {
    "reasons": Array<string>;
    "safe": boolean;
  };
  type Subscription = {
    "filter": string;
    "no_local": boolean;
    "qos": number;
    "retain_as_published": boolean;
    "subscription_id"?: number | null;
    "suspended"?: string | null;
    "where"?: string | null;
  };
  type Subscriptions = {
    "subscriptions": Array<Api.Subscription>;
  };
  type Token = {
    "created_at": number;
    "created_by": string;
    "expires_at"?: number | null;
    "fleets"?: Array<string> | null;
    "id": string;
    "person"?: Api.Person | null;
    "remark": string;
    "role": Api.Role;
    "scopes"?: Array<Api.Scope> | null;
  };
  type Tokens = {
    "tokens": Array<Api.Token>;
  };
  type Topic = {
    "condition_id"?: string | null;
    "filter": string;
    "nodes": Array<string>;
    "subscriptions": number;
  };
  type TopicCounterList = {
    "topics": Array<Api.TopicCounters>;
    "unanswered": Array<string>;
  };
  type TopicCounters = {
    "filter": string;
    "name": string;
    "received": number;
    "received_bytes": number;
    "sent": number;
    "sent_bytes": number;
    "undelivered": number;
  };
  type TopicMetric = {
    "filter": string;
    "name"?: string;
    "revision"?: number;
    "warnings"?: Array<Api.ChangeFinding>;
  };
  type Topics = {
    "next"?: string | null;
    "topics": Array<Api.Topic>;
    "unanswered": Array<string>;
  };
  type Trace = {
    "incomplete": Array<string>;
    "message": Api.Record;
    "omits_waiting_sessions"?: boolean;
    "recipients": Array<Api.Recipient>;
    "unanswered": Array<string>;
  };
  type TraceStep = {
    "at": number;
    "event": string;
    "node": string;
    "reason"?: string | null;
  };
  type Traffic = {
    "bytes": number;
    "messages": number;
    "packets": number;
  };
  type UnavailableGroup = {
    "down": Array<string>;
    "group": string;
    "needed": number;
  };
  type UnreachablePolicy = {
    "name": string;
    "shadowed_by": Array<string>;
  };
  type User = {
    "overlap_ends_at"?: number | null;
    "role": Api.Role;
    "username": string;
  };
  type UserAlone = {
    "overlap_ends_at"?: number | null;
    "role": Api.Role;
    "scram": boolean;
    "username": string;
  };
  type UserLimit = {
    "inflight"?: number;
    "name"?: string;
    "queue_bytes"?: number;
    "queue_full"?: ("wait" | "drop_newest" | "drop_oldest") & ({ [key: string]: unknown });
    "queue_messages"?: number;
    "revision"?: number;
    "username"?: string;
    "username_prefix"?: string;
    "warnings"?: Array<Api.ChangeFinding>;
  };
  type UserProperty = {
    "name": string;
    "value": string;
  };
  type Users = {
    "next"?: string | null;
    "total"?: number | null;
    "users": Array<Api.User>;
  };
  type WebhookFormat = "json" | "slack" | "teams" | "pagerduty";
  type Whoami = {
    "fleets"?: Array<string> | null;
    "name": string;
    "person"?: Api.Person | null;
    "role": Api.Role;
    "scopes"?: Array<Api.Scope> | null;
  };
  type Will = (Api.Message) & ({
    "delay_s": number;
    "due_at"?: number | null;
  });
}

interface ApiPaths {
  "access-keys": {
    GET: { body: never; response: {
      "items": Array<Api.AccessKey>;
    } };
  };
  "access-keys/{name}": {
    DELETE: { body: never; response: null };
    GET: { body: never; response: Api.AccessKey };
    PUT: { body: Api.AccessKey; response: Api.AccessKey };
  };
  "alarms": {
    GET: { body: never; response: Api.Alarms };
  };
  "alarms/history": {
    GET: { body: never; response: Api.AlarmHistory };
  };
  "alert-mutes": {
    GET: { body: never; response: {
      "items": Array<Api.AlertMute>;
    } };
  };
  "alert-mutes/{name}": {
    DELETE: { body: never; response: null };
    GET: { body: never; response: Api.AlertMute };
    PUT: { body: Api.AlertMute; response: Api.AlertMute };
  };
  "alert-rules": {
    GET: { body: never; response: {
      "items": Array<Api.AlertRule>;
    } };
  };
  "alert-rules/{name}": {
    DELETE: { body: never; response: null };
    GET: { body: never; response: Api.AlertRule };
    PUT: { body: Api.AlertRule; response: Api.AlertRule };
  };
  "alert-rules/{name}/setup": {
    PUT: { body: Api.GivenAlertSetup; response: Api.AlertSetup };
  };
  "alert-rules/{name}/test": {
    POST: { body: never; response: null };
  };
  "alert-webhooks": {
    GET: { body: never; response: Api.AlertWebhooks };
  };
  "alerts": {
    GET: { body: never; response: Api.AlertPage };
  };
  "audit": {
    GET: { body: never; response: Api.AuditPage };
  };
  "authenticators": {
    GET: { body: never; response: Api.Authenticators };
  };
  "auto-subscription-rules": {
    GET: { body: never; response: {
      "items": Array<Api.AutoSubscriptionRule>;
    } };
  };
  "auto-subscription-rules/{name}": {
    DELETE: { body: never; response: null };
    GET: { body: never; response: Api.AutoSubscriptionRule };
    PUT: { body: Api.AutoSubscriptionRule; response: Api.AutoSubscriptionRule };
  };
  "backup": {
    GET: { body: never; response: null };
    POST: { body: never; response: Api.Restored };
  };
  "backup/{id}/confirm": {
    POST: { body: never; response: null };
  };
  "block-rules": {
    GET: { body: never; response: Api.BlockRules };
  };
  "block-rules/{name}": {
    DELETE: { body: never; response: null };
    GET: { body: never; response: Api.BlockRule };
    PUT: { body: Api.GivenBlockRule; response: Api.BlockRule };
  };
  "certificate-authorities": {
    GET: { body: never; response: Api.Authorities };
    POST: { body: Api.GivenAuthority; response: Api.CertificateAuthority };
  };
  "certificate-authorities/{id}": {
    DELETE: { body: never; response: null };
    GET: { body: never; response: Api.CertificateAuthority };
    PUT: { body: Api.GivenAuthorityState; response: Api.CertificateAuthority };
  };
  "certificates": {
    GET: { body: never; response: Api.Certificates };
    POST: { body: Api.GivenCertificate; response: Api.Certificate };
  };
  "certificates/{id}": {
    DELETE: { body: never; response: null };
    GET: { body: never; response: Api.Certificate };
    PUT: { body: Api.GivenCertificateState; response: Api.Certificate };
  };
  "client-id-rules": {
    GET: { body: never; response: {
      "items": Array<Api.ClientIdRule>;
    } };
  };
  "client-id-rules/{name}": {
    DELETE: { body: never; response: null };
    GET: { body: never; response: Api.ClientIdRule };
    PUT: { body: Api.ClientIdRule; response: Api.ClientIdRule };
  };
  "client-kicks": {
    POST: { body: Api.GivenKicks; response: Api.Kicks };
  };
  "clients": {
    GET: { body: never; response: Api.ClientPage };
  };
  "clients/{client_id}": {
    DELETE: { body: never; response: null };
    GET: { body: never; response: Api.ClientPresence };
  };
  "clients/{client_id}/call": {
    POST: { body: Api.GivenCall; response: Api.CallResult };
  };
  "clients/{client_id}/connections": {
    GET: { body: never; response: Api.Connections };
  };
  "clients/{client_id}/details": {
    GET: { body: never; response: Api.ClientDetails };
  };
  "clients/{client_id}/fleets": {
    GET: { body: never; response: Api.ClientFleets };
  };
  "clients/{client_id}/subscriptions": {
    GET: { body: never; response: Api.Subscriptions };
    POST: { body: Api.GivenSubscription; response: Api.Subscription };
  };
  "clients/{client_id}/subscriptions/{filter}": {
    DELETE: { body: never; response: null };
    PUT: { body: Api.GivenSubscription; response: Api.Subscription };
  };
  "clients/{client_id}/will": {
    GET: { body: never; response: Api.Will };
  };
  "cluster": {
    GET: { body: never; response: Api.Cluster };
  };
  "device-identities": {
    GET: { body: never; response: Api.DeviceIdentities };
    POST: { body: Api.IdentityLines; response: Api.Imported };
  };
  "device-identities/{client_id}": {
    DELETE: { body: never; response: null };
    GET: { body: never; response: Api.DeviceIdentity };
    PUT: { body: Api.GivenIdentity; response: Api.DeviceIdentity };
  };
  "device-keys": {
    GET: { body: never; response: Api.IdentityLines };
  };
  "device-keys/{client_id}": {
    GET: { body: never; response: Api.DeviceIdentity };
  };
  "device-sheets": {
    POST: { body: never; response: Api.SheetImported };
  };
  "device-sheets/check": {
    POST: { body: never; response: Api.SheetCheck };
  };
  "device-sheets/preview": {
    POST: { body: never; response: Api.SheetPreview };
  };
  "devices/{client_id}": {
    DELETE: { body: never; response: Api.Decommissioned };
    GET: { body: never; response: Api.DeviceReport };
  };
  "enhancement-rules": {
    GET: { body: never; response: {
      "items": Array<Api.EnhancementRule>;
    } };
  };
  "enhancement-rules/{name}": {
    DELETE: { body: never; response: null };
    GET: { body: never; response: Api.EnhancementRule };
    PUT: { body: Api.EnhancementRule; response: Api.EnhancementRule };
  };
  "fault-tolerance": {
    GET: { body: never; response: Api.FaultTolerance };
  };
  "fleet-counts": {
    GET: { body: never; response: Api.FleetCountList };
  };
  "fleet-totals": {
    GET: { body: never; response: Api.FleetTotals };
  };
  "fleets": {
    GET: { body: never; response: {
      "items": Array<Api.Fleet>;
    } };
  };
  "fleets/{name}": {
    DELETE: { body: never; response: null };
    GET: { body: never; response: Api.Fleet };
    PUT: { body: Api.Fleet; response: Api.Fleet };
  };
  "fleets/{name}/counts": {
    GET: { body: never; response: Api.FleetCounts };
  };
  "fleets/{name}/devices": {
    GET: { body: never; response: Api.FleetDevicePage };
  };
  "fleets/{name}/flapping": {
    GET: { body: never; response: Api.FleetDevicePage };
  };
  "fleets/{name}/history": {
    GET: { body: never; response: Api.FleetHistory };
  };
  "fleets/{name}/label-counts": {
    GET: { body: never; response: Api.LabelCounts };
  };
  "fleets/{name}/labels": {
    GET: { body: never; response: Api.FleetLabels };
  };
  "fleets/{name}/retire": {
    POST: { body: Api.GivenRetirement; response: Api.RetiredDevices };
  };
  "fleets/{name}/roll-call": {
    GET: { body: never; response: Api.RollCall };
  };
  "history": {
    GET: { body: never; response: {
      "items": Array<Api.HistorySetting>;
    } };
  };
  "history/{name}": {
    DELETE: { body: never; response: null };
    GET: { body: never; response: Api.HistorySetting };
    PUT: { body: Api.HistorySetting; response: Api.HistorySetting };
  };
  "limits": {
    GET: { body: never; response: {
      "items": Array<Api.LimitSetting>;
    } };
  };
  "limits/{name}": {
    DELETE: { body: never; response: null };
    GET: { body: never; response: Api.LimitSetting };
    PUT: { body: Api.LimitSetting; response: Api.LimitSetting };
  };
  "log-level": {
    GET: { body: never; response: Api.Level };
    PUT: { body: Api.Level; response: Api.Level };
  };
  "login-refreshes": {
    POST: { body: Api.GivenLoginRefresh; response: Api.LoginRefresh };
  };
  "login-refreshes/{id}": {
    GET: { body: never; response: Api.LoginRefresh };
  };
  "manifest": {
    GET: { body: never; response: Api.Manifest };
  };
  "manifest/password-checks": {
    POST: { body: Api.GivenPasswordChecks; response: Api.PasswordChecks };
  };
  "manifest/plan": {
    POST: { body: Api.GivenManifest; response: Api.ManifestPlan };
  };
  "manifest/settings": {
    POST: { body: Api.GivenManifest; response: null };
  };
  "manifest/users": {
    POST: { body: Api.GivenUserChanges; response: null };
  };
  "messages": {
    GET: { body: never; response: Api.Messages };
    POST: { body: Api.GivenMessage; response: Api.Published };
  };
  "messages/{id}": {
    GET: { body: never; response: Api.Record };
  };
  "messages/{id}/trace": {
    GET: { body: never; response: Api.Trace };
  };
  "node-status": {
    GET: { body: never; response: Api.NodeStatuses };
  };
  "nodes": {
    GET: { body: never; response: Api.Nodes };
  };
  "nodes/{name}": {
    DELETE: { body: never; response: Api.Leaving };
  };
  "nodes/{name}/drain": {
    DELETE: { body: never; response: Api.Draining };
    POST: { body: never; response: Api.Draining };
  };
  "partitions": {
    GET: { body: never; response: Api.Partitions };
  };
  "policies": {
    GET: { body: never; response: Api.Policies };
    POST: { body: Api.GivenPolicyImport; response: Api.ImportedPolicies };
  };
  "policies/explain": {
    POST: { body: Api.GivenQuestion; response: Api.Explained };
  };
  "policies/{name}": {
    DELETE: { body: never; response: null };
    GET: { body: never; response: Api.Policy };
    PUT: { body: Api.GivenPolicy; response: Api.Policy };
  };
  "policies/{name}/place": {
    PUT: { body: Api.GivenPlace; response: null };
  };
  "policy-changes": {
    POST: { body: Api.GivenPolicyChange; response: Api.PolicyChangeResult };
  };
  "presence/events": {
    GET: { body: never; response: null };
  };
  "quota": {
    GET: { body: never; response: Api.Quota };
  };
  "rebalance": {
    DELETE: { body: never; response: Api.RebalanceResponse };
    GET: { body: never; response: Api.RebalanceResponse };
    POST: { body: Api.RebalanceRequest; response: Api.RebalanceResponse };
  };
  "refusals": {
    GET: { body: never; response: Api.Refusals };
  };
  "replicas": {
    PUT: { body: Api.ReplicaCount; response: Api.ReplicaCount };
  };
  "resource-kinds": {
    GET: { body: never; response: Api.ResourceKinds };
  };
  "retained": {
    DELETE: { body: never; response: Api.RetainedCleared };
    GET: { body: never; response: Api.RetainedMessages };
  };
  "retained/{topic}": {
    DELETE: { body: never; response: null };
    GET: { body: never; response: Api.RetainedMessage };
  };
  "revocation-lists": {
    GET: { body: never; response: Api.RevocationLists };
    POST: { body: never; response: Api.RevocationList };
  };
  "revocation-lists/{id}": {
    DELETE: { body: never; response: null };
    GET: { body: never; response: Api.RevocationList };
  };
  "roll-call": {
    POST: { body: Api.GivenRollCall; response: Api.RollCall };
  };
  "routing": {
    GET: { body: never; response: Api.Routing };
  };
  "rule-counters": {
    GET: { body: never; response: Api.RuleCounterList };
  };
  "rules": {
    GET: { body: never; response: {
      "items": Array<Api.Rule>;
    } };
  };
  "rules/test": {
    POST: { body: Api.RuleTest; response: Api.RuleTestResult };
  };
  "rules/{name}": {
    DELETE: { body: never; response: null };
    GET: { body: never; response: Api.Rule };
    PUT: { body: Api.Rule; response: Api.Rule };
  };
  "search/clients": {
    GET: { body: never; response: Api.FoundClients };
  };
  "search/sessions": {
    GET: { body: never; response: Api.FoundSessions };
  };
  "search/subscriptions": {
    GET: { body: never; response: Api.FoundSubscriptions };
  };
  "session-removals": {
    POST: { body: Api.GivenSessionRemoval; response: Api.RemovedSessions };
  };
  "sessions": {
    GET: { body: never; response: Api.Sessions };
  };
  "sessions/{client_id}": {
    DELETE: { body: never; response: null };
    GET: { body: never; response: Api.Session };
  };
  "sessions/{client_id}/messages": {
    GET: { body: never; response: Api.Queue };
  };
  "settings": {
    GET: { body: never; response: Api.NodeSettings };
  };
  "shared-groups": {
    GET: { body: never; response: Api.SharedGroups };
  };
  "sign-in": {
    DELETE: { body: never; response: null };
    GET: { body: never; response: Api.SignInOptions };
  };
  "sign-in/code": {
    POST: { body: Api.GivenSignInCode; response: Api.SignInSession };
  };
  "sign-in/code-flow": {
    POST: { body: Api.GivenCodeFlow; response: Api.CodeFlow };
  };
  "sign-in/device-code": {
    POST: { body: Api.GivenDeviceCode; response: Api.DeviceFlowStatus };
  };
  "sign-in/device-flow": {
    POST: { body: Api.GivenDeviceFlow; response: Api.DeviceFlow };
  };
  "sinks": {
    GET: { body: never; response: {
      "items": Array<Api.Sink>;
    } };
  };
  "sinks/{name}": {
    DELETE: { body: never; response: null };
    GET: { body: never; response: Api.Sink };
    PUT: { body: Api.Sink; response: Api.Sink };
  };
  "sinks/{name}/blocking-records": {
    GET: { body: never; response: Api.BlockingRecords };
  };
  "sinks/{name}/blocking-records/{position}/skip": {
    POST: { body: never; response: null };
  };
  "sinks/{name}/dead-letters": {
    DELETE: { body: never; response: Api.ClearedDeadLetters };
    GET: { body: never; response: Api.DeadLetters };
  };
  "sinks/{name}/dead-letters/retry": {
    POST: { body: never; response: Api.ClearedDeadLetters };
  };
  "sinks/{name}/resync": {
    POST: { body: Api.Resync; response: null };
  };
  "sinks/{name}/status": {
    GET: { body: never; response: Api.SinkStatus };
  };
  "sinks/{name}/test": {
    POST: { body: Api.Sink; response: Api.ConnectionTest };
  };
  "slow-subscribers": {
    GET: { body: never; response: Api.SlowSubscribers };
  };
  "sources": {
    GET: { body: never; response: {
      "items": Array<Api.Source>;
    } };
  };
  "sources/{name}": {
    DELETE: { body: never; response: null };
    GET: { body: never; response: Api.Source };
    PUT: { body: Api.Source; response: Api.Source };
  };
  "sources/{name}/dead-letters": {
    DELETE: { body: never; response: Api.ClearedDeadLetters };
    GET: { body: never; response: Api.SourceDeadLetters };
  };
  "sources/{name}/dead-letters/retry": {
    POST: { body: never; response: Api.ClearedDeadLetters };
  };
  "sources/{name}/status": {
    GET: { body: never; response: Api.SourceStatus };
  };
  "sources/{name}/test": {
    POST: { body: Api.Source; response: Api.ConnectionTest };
  };
  "sso-providers": {
    GET: { body: never; response: {
      "items": Array<Api.IdentityProvider>;
    } };
  };
  "sso-providers/{name}": {
    DELETE: { body: never; response: null };
    GET: { body: never; response: Api.IdentityProvider };
    PUT: { body: Api.IdentityProvider; response: Api.IdentityProvider };
  };
  "sso-providers/{name}/test": {
    POST: { body: Api.GivenProviderTest; response: Api.ProviderTest };
  };
  "stats": {
    GET: { body: never; response: Api.Statistics };
  };
  "subscribe": {
    GET: { body: never; response: string };
  };
  "tdmq-attributes": {
    GET: { body: never; response: {
      "items": Array<Api.SetOfTDMQAttributes>;
    } };
  };
  "tdmq-attributes/{name}": {
    DELETE: { body: never; response: null };
    GET: { body: never; response: Api.SetOfTDMQAttributes };
    PUT: { body: Api.SetOfTDMQAttributes; response: Api.SetOfTDMQAttributes };
  };
  "tokens": {
    GET: { body: never; response: Api.Tokens };
    POST: { body: Api.GivenToken; response: Api.Issued };
  };
  "tokens/{id}": {
    DELETE: { body: never; response: null };
    GET: { body: never; response: Api.Token };
  };
  "topic-counters": {
    GET: { body: never; response: Api.TopicCounterList };
  };
  "topic-metrics": {
    GET: { body: never; response: {
      "items": Array<Api.TopicMetric>;
    } };
  };
  "topic-metrics/{name}": {
    DELETE: { body: never; response: null };
    GET: { body: never; response: Api.TopicMetric };
    PUT: { body: Api.TopicMetric; response: Api.TopicMetric };
  };
  "topics": {
    GET: { body: never; response: Api.Topics };
  };
  "trace": {
    GET: { body: never; response: string };
  };
  "user-deletions": {
    POST: { body: Api.GivenUserDeletion; response: null };
  };
  "user-limits": {
    GET: { body: never; response: {
      "items": Array<Api.UserLimit>;
    } };
  };
  "user-limits/{name}": {
    DELETE: { body: never; response: null };
    GET: { body: never; response: Api.UserLimit };
    PUT: { body: Api.UserLimit; response: Api.UserLimit };
  };
  "users": {
    GET: { body: never; response: Api.Users };
    POST: { body: Api.GivenUserImport; response: Api.ImportedUsers };
  };
  "users/{username}": {
    DELETE: { body: never; response: null };
    GET: { body: never; response: Api.UserAlone };
    PUT: { body: Api.GivenUser; response: Api.UserAlone };
  };
  "users/{username}/password": {
    PUT: { body: Api.GivenPassword; response: null };
  };
  "users/{username}/previous-password": {
    DELETE: { body: never; response: null };
    GET: { body: never; response: Api.PreviousPassword };
  };
  "whoami": {
    GET: { body: never; response: Api.Whoami };
  };
}
