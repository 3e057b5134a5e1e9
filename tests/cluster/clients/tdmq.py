"""Calls every action of Tencent Cloud's MQTT SDK, which is unchanged except for its endpoint.

    tdmq.py ADMIN_ADDRESS SECRET_KEY MQTT_PORT USER PASSWORD [RELAY_COMMAND...]

The access keys `admin` and `viewer` must exist, and the history must record `fleet/#`.
"""

import base64
import datetime
import functools
import json
import queue
import sys
import time
import warnings
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import paho.mqtt.client as mqtt
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties
from tdmq_relay import Relay
from tencentcloud.common.credential import Credential
from tencentcloud.common.exception.tencent_cloud_sdk_exception import TencentCloudSDKException
from tencentcloud.common.profile.client_profile import ClientProfile
from tencentcloud.common.profile.http_profile import HttpProfile
from tencentcloud.mqtt.v20240516 import models
from tencentcloud.mqtt.v20240516.mqtt_client import MqttClient

TIMEOUT_S = 20
EXISTS = "UnsupportedOperation.ResourceAlreadyExists"
KEY = "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY="

endpoint, secret_key, mqtt_port, user, password, *relay_command = sys.argv[1:]
relay = Relay([*relay_command, endpoint]) if relay_command else None
# The SDK warns of fields that its models do not have, in requests and in responses.
warnings.filterwarnings("error", message=".*useless.*")
succeeded, instance = set(), {}


def sdk(secret_id="admin", key=secret_key, via=relay):
    profile = ClientProfile(httpProfile=HttpProfile(protocol="http", endpoint=endpoint))
    client = MqttClient(Credential(secret_id, key), "ap-guangzhou", profile)
    if via:
        client.call = functools.partial(via.call, secret_id, key)
    return client


admin = sdk()


def call(action, client=admin, **parameters):
    request = getattr(models, f"{action}Request")()
    request.from_json_string(json.dumps((instance if hasattr(request, "InstanceId") else {}) | parameters))
    response = getattr(client, action)(request)
    succeeded.add(action)
    return response


def fails(code, action, client=admin, **parameters):
    try:
        call(action, client, **parameters)
    except TencentCloudSDKException as error:
        assert error.code == code and error.message and error.requestId, (action, error)
    else:
        raise AssertionError(f"{action} did not fail with {code}")


def until(read):
    deadline = time.monotonic() + TIMEOUT_S
    while not (result := read()):
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.05)
    return result


def pages(action, field, limit, **parameters):
    """Returns one field of every item, page by page."""
    found = []
    while page := call(action, Offset=sum(map(len, found)), Limit=limit, **parameters).Data:
        found.append([getattr(item, field) for item in page])
    return found


def in_base64(value):
    return base64.b64encode(json.dumps(value).encode()).decode()


def check_instance():
    listed = call("DescribeInstanceList")
    assert listed.TotalCount == 1
    instance["InstanceId"] = listed.Data[0].InstanceId
    assert call("DescribeInstance").InstanceStatus == "RUNNING"
    assert int(mqtt_port) in [one.Port for one in call("DescribeInsVPCEndpoints").Endpoints]
    assert call("DescribeAuthenticator").Authenticators == []
    fails("ResourceNotFound.Instance", "DescribeInstance", InstanceId="mqtt-other")


def check_signatures_and_roles():
    fails("AuthFailure.SignatureFailure", "DescribeInstance", sdk(key="wrong"))
    fails("AuthFailure.SecretIdNotFound", "DescribeInstance", sdk("unknown"))
    with mock.patch("time.time", return_value=time.time() - 600):
        fails("AuthFailure.SignatureExpire", "DescribeInstance", sdk(via=None))
    call("DescribeUserList", sdk("viewer"))
    fails("UnauthorizedOperation", "CreateUser", sdk("viewer"), Username="no", Password="a password")
    fails("UnauthorizedOperation", "KickOutClient", sdk("viewer"), ClientId="any")


def check_topics():
    names = [f"topic{number}" for number in range(5)]
    for name in names:
        call("CreateTopic", Topic=name)
    fails(EXISTS, "CreateTopic", Topic="topic0")
    fails("InvalidParameterValue", "CreateTopic", Topic="a/#")
    fails("MissingParameter", "CreateTopic")
    assert pages("DescribeTopicList", "Topic", 2) == [names[:2], names[2:4], names[4:]]
    assert call("DescribeTopicList", Filters=[{"Name": "TopicName", "Values": ["c3"]}]).TotalCount == 1
    call("ModifyTopic", Topic="topic0", Remark="changed")
    assert call("DescribeTopic", Topic="topic0").Remark == "changed"
    call("DeleteTopic", Topic="topic0")
    fails("ResourceNotFound.Topic", "DescribeTopic", Topic="topic0")


def check_users_and_block_rules():
    for name in ["sdk-a", "sdk-b", "sdk-c"]:
        call("CreateUser", Username=name, Password="a password")
    fails(EXISTS, "CreateUser", Username="sdk-a", Password="another password")
    call("ModifyUser", Username="sdk-c", Remark="changed")
    ours = [{"Name": "Username", "Values": ["sdk-"]}]
    assert pages("DescribeUserList", "Remark", 2, Filters=ours) == [["", ""], ["changed"]]
    call("DeleteUser", Username="sdk-c")
    fails("ResourceNotFound.Username", "DeleteUser", Username="sdk-c")

    call("CreateBlockRule", Name="lost", Type=1, Include="lost-*")
    call("ModifyBlockRule", Name="lost", Include="lost-*", Excludes=["lost-1"])
    assert [(one.Type, one.Excludes) for one in call("DescribeBlockRuleList").Data] == [(1, ["lost-1"])]
    call("DeleteBlockRule", BlockRuleName="lost")
    assert call("DescribeBlockRuleList").Data == []


def check_policies():
    def listed():
        return [(one.PolicyName, one.Resources) for one in call("DescribeAuthorizationPolicies").Data]

    before = listed()
    fields = {"PolicyVersion": 1, "Effect": "deny", "Actions": "pub,sub", "Retain": 3, "Qos": "0,1,2"}
    last = call("CreateAuthorizationPolicy", PolicyName="last", Priority=90, Resources="x/#", **fields).Id
    first = call("CreateAuthorizationPolicy", PolicyName="first", Priority=0, Resources="y/#", **fields).Id
    fails("FailedOperation.DuplicatePriority", "CreateAuthorizationPolicy", PolicyName="z", Priority=90, **fields)
    assert listed() == [("first", "y/#"), *before, ("last", "x/#")]
    call("ModifyAuthorizationPolicy", Id=last, PolicyName="renamed", Resources="a/#,b/#")
    call("UpdateAuthorizationPolicyPriority", Priorities=[{"Id": first, "Priority": 91}])
    assert listed() == [*before, ("renamed", "a/#,b/#"), ("first", "y/#")]
    for policy in [first, last]:
        call("DeleteAuthorizationPolicy", Id=policy)
    fails("ResourceNotFound.AuthorizationPolicy", "DeleteAuthorizationPolicy", Id=last)
    assert listed() == before
    fails("InvalidParameterValue", "CreateAuthorizationPolicy", PolicyName="z", Priority=9, Username="a,b", **fields)

    def create(priority):
        call("CreateAuthorizationPolicy", sdk(), PolicyName=f"p{priority}", Priority=priority, Resources="z", **fields)

    with ThreadPoolExecutor() as threads:
        list(threads.map(create, [50, 40, 30, 20]))
    assert [one.Priority for one in call("DescribeAuthorizationPolicies").Data[-4:]] == [20, 30, 40, 50]


def check_enrichment_rules():
    actions = {"userProperty": [{"key": "site", "value": "north"}]}
    fields = {"Condition": in_base64({"clientId": "sensor-*"}), "Actions": in_base64(actions)}
    rule = call("CreateMessageEnrichmentRule", RuleName="site", Priority=1, Status=1, **fields).Id
    call("ModifyMessageEnrichmentRule", Id=rule, RuleName="site", Status=2, Priority=1, **fields)
    call("UpdateMessageEnrichmentRulePriority", Priorities=[{"Id": rule, "Priority": 7}])
    [stored] = call("DescribeMessageEnrichmentRules").Data
    assert (stored.Id, stored.Priority, stored.Status) == (rule, 7, 2)
    assert json.loads(base64.b64decode(stored.Actions))["userProperty"] == actions["userProperty"]
    call("DeleteMessageEnrichmentRule", Id=rule)
    fails("ResourceNotFound", "DeleteMessageEnrichmentRule", Id=rule)


def check_device_identities():
    names = [f"VIN{number}" for number in range(7)]
    for name in names:
        call("CreateDeviceIdentity", DeviceId=name, PrimaryKey=KEY)
    fails(EXISTS, "CreateDeviceIdentity", DeviceId="VIN0")
    fails("InvalidParameterValue", "CreateDeviceIdentity", DeviceId="short", PrimaryKey="YQ==")
    found = pages("DescribeDeviceIdentities", "DeviceId", 3)
    assert list(map(len, found)) == [3, 3, 1] and sorted(name for page in found for name in page) == names
    # This request declares a string, which only Python does not enforce.
    off = "2" if relay else 2
    call("ModifyDeviceIdentity", DeviceId="VIN0", Status=off, PropagatingProperties=[{"Key": "k", "Value": "v"}])
    stored = call("DescribeDeviceIdentity", DeviceId="VIN0")
    assert (stored.Status, stored.PrimaryKey, stored.PropagatingProperties[0].Value) == (2, KEY, "v")
    assert call("DescribeDeviceIdentity", sdk("viewer"), DeviceId="VIN0").PrimaryKey is None
    assert {one.PrimaryKey for one in call("DescribeDeviceIdentities", sdk("viewer")).Data} == {None}
    call("DeleteDeviceIdentity", DeviceId="VIN0")
    fails("ResourceNotFound", "DescribeDeviceIdentity", DeviceId="VIN0")


def check_certificates():
    ca_key = ec.generate_private_key(ec.SECP256R1())
    now, day = datetime.datetime.now(datetime.UTC), datetime.timedelta(1)

    def issue(name, serial):
        subject, issuer = (x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, one)]) for one in (name, "ca"))
        key = ca_key if name == "ca" else ec.generate_private_key(ec.SECP256R1())
        builder = x509.CertificateBuilder(issuer, subject, key.public_key(), serial, now - day, now + 99 * day)
        builder = builder.add_extension(x509.BasicConstraints(ca=name == "ca", path_length=None), critical=True)
        return builder.sign(ca_key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM).decode()

    ca, proof = issue("ca", 0xCA), issue(call("ApplyRegistrationCode").RegistrationCode, 1)
    unproven = {"CaCertificate": ca, "VerificationCertificate": issue("wrong", 2)}
    fails("FailedOperation.CertificateVerificationFailed", "RegisterCaCertificate", **unproven)
    call("RegisterCaCertificate", CaCertificate=ca, VerificationCertificate=proof)
    [authority] = call("DescribeCaCertificates").Data
    for action, status in [("Deactivate", "INACTIVE"), ("Activate", "ACTIVE")]:
        call(f"{action}CaCertificate", CaSn=authority.CaSn)
        assert call("DescribeCaCertificate", CaSn=authority.CaSn).Status == status
    for serial in [0x11, 0x12, 0x13]:
        call("RegisterDeviceCertificate", CaSn="CA", DeviceCertificate=issue(f"device{serial}", serial))
    assert pages("DescribeDeviceCertificates", "DeviceCertificateSn", 2) == [["13", "12"], ["11"]]
    fails("FailedOperation.RelatedDeviceCertificateExists", "DeleteCaCertificate", CaSn="ca")
    for action, status in [("Deactivate", "INACTIVE"), ("Activate", "ACTIVE")]:
        call(f"{action}DeviceCertificate", DeviceCertificateSn="11")
        assert call("DescribeDeviceCertificate", DeviceCertificateSn="11").Status == status
    for serial in ["11", "12", "13"]:
        call("DeleteDeviceCertificate", DeviceCertificateSn=serial)
    call("DeleteCaCertificate", CaSn="ca")
    fails("ResourceNotFound.Ca", "DescribeCaCertificate", CaSn="ca")

    call("RegisterCaCertificate", CaCertificate=ca, VerificationCertificate=proof)
    call("RegisterDeviceCertificate", CaSn="ca", DeviceCertificate=issue("stolen", 0x14))
    call("RevokedDeviceCertificate", DeviceCertificateSn="14")
    assert call("DescribeDeviceCertificate", DeviceCertificateSn="14").Status == "REVOKED"
    fails("OperationDenied", "DeleteDeviceCertificate", DeviceCertificateSn="14")


def check_clients_and_messages():
    began_ms, events = int(time.time() * 1000) - 1000, queue.Queue()
    device = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, "truck", protocol=mqtt.MQTTv5, reconnect_on_failure=False)
    device.username_pw_set(user, password)
    device.will_set("wills/truck", b"gone", qos=1)
    device.on_connect = lambda *_: events.put("connected")
    device.on_subscribe = lambda *_: events.put("subscribed")
    device.on_disconnect = lambda *_: events.put("disconnected")
    device.on_message = lambda _client, _data, message: events.put(message.payload)
    properties = Properties(PacketTypes.CONNECT)
    properties.SessionExpiryInterval = 600
    device.connect("127.0.0.1", int(mqtt_port), properties=properties)
    device.loop_start()
    assert events.get(timeout=TIMEOUT_S) == "connected"
    device.subscribe("$share/crew/jobs/#", 1)
    assert events.get(timeout=TIMEOUT_S) == "subscribed"

    call("AddClientSubscription", ClientId="truck", TopicFilter="fleet/#", Qos="1")
    [client] = call("DescribeClientList", ClientId="truck").Clients
    assert client.ConnectionStatus == "CONNECTED" and len(client.MQTTClientSubscriptions) == 2
    assert base64.b64decode(call("DescribeWillMessage", ClientId="truck").Payload) == b"gone"
    assert [one.SharedName for one in call("DescribeSharedSubscriptionGroups").Data] == ["crew"]
    assert call("DescribeSharedSubscriptionGroupsWithSubscriptions").Data[0].TopicFilters == ["jobs/#"]
    assert call("DescribeSharedSubscriptions", SharedName="crew").TopicFilter == ["jobs/#"]
    assert call("DescribeSharedSubscriptionClient", SharedName="crew", TopicFilter="jobs/#").Data[0].ClientId == "truck"

    for number in range(3):
        call("PublishMessage", TargetTopic=f"fleet/{number}", Payload=f"order {number}")
        assert events.get(timeout=TIMEOUT_S) == f"order {number}".encode()
    call("PublishMessage", TargetClientId="truck", Payload="AP8=", Encoding="base64")
    assert events.get(timeout=TIMEOUT_S) == b"\0\xff"
    fails("InvalidParameterValue", "PublishMessage", TargetTopic="fleet/#", Payload="x")
    times = {"StartTime": began_ms, "EndTime": began_ms + 600_000}
    until(lambda: call("DescribeMessageList", Topic="fleet", TaskRequestId="", **times).TotalCount == 3)
    assert pages("DescribeMessageList", "SubTopic", 2, Topic="fleet", TaskRequestId="", **times) == [["0", "1"], ["2"]]
    [message] = call("DescribeMessageByTopic", Topic="fleet/1", StartTime=began_ms).Data
    assert call("DescribeMessageDetails", MessageId=message.MessageId).Body == "order 1"

    call("DeleteClientSubscription", ClientId="truck", TopicFilter="fleet/#")
    call("KickOutClient", ClientId="truck")
    assert events.get(timeout=TIMEOUT_S) == "disconnected"
    until(lambda: len(call("DescribeClientEvents", ClientId="truck", **times).Events) == 2)
    call("PublishMessage", TargetTopic="jobs/1", Payload="waits")
    until(lambda: call("DescribeSharedSubscriptionLag", SharedSubscription="$share/crew/jobs/#").Lag == 1)


check_instance()
check_topics()
check_users_and_block_rules()
check_policies()
check_enrichment_rules()
check_device_identities()
check_certificates()
check_clients_and_messages()
check_signatures_and_roles()
unsupported = {name for name in vars(MqttClient) if name[0].isupper()} - succeeded
for name in unsupported:
    fails("UnsupportedOperation", name)
print(f"{len(succeeded)} actions succeeded, {len(unsupported)} are unsupported")
