//! Starts the servers that Rollcall is compared with.

use super::{
    cases::Layout,
    deployment::{Deployment, find_in_path, responds_ok},
    processes::Processes,
    users::{self, LOGIN},
};
use rollcall_client::mqtt::{Connect, MqttConnection, Version};
use rollcall_platform::open_files;
use rollcall_terminal::failure::Failure;
use std::{fs, net::SocketAddr, path::Path, process::Command, time::Duration};
use tokio::{net::TcpStream, time::Instant};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const FLASHMQ_QUEUE_BYTES: u32 = 64 << 20;
/// RabbitMQ's default user, who can log in only from loopback.
const RABBITMQ_LOGIN: (&str, &str) = ("guest", "guest");

pub(super) async fn start_bare_http(program: &Path, mut processes: Processes) -> Result<Deployment, Failure> {
    let http = processes.addresses(1)?;
    let pid = processes.spawn("bare_server", Command::new(program).arg(http[0].to_string()))?;
    processes.wait_until("bare_server", async || responds_ok(http[0], "/").await).await?;
    Ok(Deployment { http, ..Deployment::new(processes, vec![pid], Vec::new()) })
}

/// One process with a thread per core, which keeps sessions in memory. Its queue limits are raised, because it drops
/// the messages beyond them.
pub(super) async fn start_flashmq(
    program: &Path,
    mut processes: Processes,
    layout: Layout,
) -> Result<Deployment, Failure> {
    let mqtt = processes.addresses(1)?;
    let access = access_settings(&processes, layout, "mosquitto_password_file")?;
    let files = open_files::raise_limit().map(|limit| format!("rlimit_nofile {limit}\n")).unwrap_or_default();
    let config = format!(
        "{access}{files}log_level warning\nmax_qos_msg_pending_per_client 65535\n\
         max_qos_bytes_pending_per_client {FLASHMQ_QUEUE_BYTES}\nclient_max_write_buffer_size {FLASHMQ_QUEUE_BYTES}\n\
         listen {{\nprotocol mqtt\ninet_protocol ip4\ninet4_bind_address 127.0.0.1\nport {}\ntcp_nodelay true\n}}\n",
        mqtt[0].port()
    );

    let config = processes.write("flashmq.conf", &config)?;
    let pid = processes.spawn("flashmq", Command::new(program).arg("--config-file").arg(config))?;
    let login = layout.has_device_users.then_some(LOGIN);
    wait_for_mqtt(Deployment { login, ..Deployment::new(processes, vec![pid], mqtt) }).await
}

/// One process with one thread, which keeps sessions in memory. Its default queue limit drops messages in a fan-in.
pub(super) async fn start_mosquitto(
    program: &Path,
    mut processes: Processes,
    layout: Layout,
) -> Result<Deployment, Failure> {
    let mqtt = processes.addresses(1)?;
    let access = access_settings(&processes, layout, "password_file")?;
    let config = format!(
        "listener {} 127.0.0.1\n{access}set_tcp_nodelay true\nmax_queued_messages 65535\nlog_type error\n",
        mqtt[0].port()
    );

    let config = processes.write("mosquitto.conf", &config)?;
    let pid = processes.spawn("mosquitto", Command::new(program).arg("-c").arg(config))?;
    let login = layout.has_device_users.then_some(LOGIN);
    wait_for_mqtt(Deployment { login, ..Deployment::new(processes, vec![pid], mqtt) }).await
}

/// Mosquitto and FlashMQ read the same password file, under different keys.
fn access_settings(processes: &Processes, layout: Layout, key: &str) -> Result<String, Failure> {
    if !layout.has_device_users {
        return Ok("allow_anonymous true\n".to_owned());
    }
    processes.write("passwords", &users::password_file())?;
    Ok(format!("allow_anonymous false\n{key} passwords\n"))
}

/// JetStream with a replica on each node. It keeps its default of one sync every two minutes.
pub(super) async fn start_nats(program: &Path, mut processes: Processes, nodes: u16) -> Result<Deployment, Failure> {
    let mqtt = processes.addresses(nodes)?;
    let clients = processes.addresses(nodes)?;

    let routes = processes.addresses(nodes)?;
    let all_routes = routes.iter().map(|route| format!("\"nats://{route}\"")).collect::<Vec<_>>().join(", ");
    let mut pids = Vec::new();
    for node in 0..usize::from(nodes) {
        let name = format!("nats{}", node + 1);
        let cluster = match nodes {
            1 => String::new(),
            _ => format!("cluster {{ name: bench, listen: \"{}\", routes: [{all_routes}] }}\n", routes[node]),
        };

        let config = format!(
            "server_name: {name}\nlisten: \"{}\"\njetstream {{ store_dir: {name} }}\n{cluster}\
             mqtt {{ listen: \"{}\", stream_replicas: {nodes}, max_ack_pending: 1000 }}\n",
            clients[node], mqtt[node]
        );
        let config = processes.write(&format!("{name}.conf"), &config)?;
        pids.push(processes.spawn(&name, Command::new(program).arg("-c").arg(config))?);
    }

    wait_for_mqtt(Deployment::new(processes, pids, mqtt)).await
}

/// A quorum queue for each persistent session.
pub(super) async fn start_rabbitmq(
    program: &Path,
    mut processes: Processes,
    nodes: u16,
) -> Result<Deployment, Failure> {
    let mqtt = processes.addresses(nodes)?;
    let distribution = processes.addresses(nodes)?;
    let epmd = processes.addresses(1)?[0];

    // Erlang would start its name server as a daemon, which outlives the suite.
    let name_server = find_in_path("epmd").ok_or_else(|| Failure::new("Erlang's epmd is not in PATH"))?;
    let port = epmd.port().to_string();
    processes.spawn("epmd", Command::new(name_server).args(["-address", "127.0.0.1", "-port", &port]))?;
    processes.wait_until("epmd", async || TcpStream::connect(epmd).await.is_ok()).await?;

    let member = |node| format!("cluster_formation.classic_config.nodes.{node} = rabbit{node}@localhost\n");
    let plugins = processes.write("plugins", "[rabbitmq_mqtt].\n")?;
    let mut pids = Vec::new();
    for node in 0..usize::from(nodes) {
        let name = format!("rabbit{}", node + 1);

        // A node waits minutes for listed members that do not run yet.
        let members: String = (1..=node + 1).map(member).collect();
        let config = format!(
            "listeners.tcp = none\ndistribution.listener.interface = 127.0.0.1\nmqtt.listeners.tcp.1 = {}\n\
             mqtt.durable_queue_type = quorum\nmqtt.prefetch = 128\nlog.console = true\nlog.console.level = warning\n\
             cluster_formation.peer_discovery_backend = classic_config\n{members}",
            mqtt[node]
        );

        let config = processes.write(&format!("{name}.conf"), &config)?;
        let pid_file = processes.path(&format!("{name}.pid"));
        let mut command = Command::new(program);
        command.env("HOME", processes.path("")).env("ERL_EPMD_ADDRESS", "127.0.0.1").env("ERL_EPMD_PORT", &port);
        command.env("RABBITMQ_NODENAME", format!("{name}@localhost")).env("RABBITMQ_CONFIG_FILE", config);
        command.env("RABBITMQ_DIST_PORT", distribution[node].port().to_string()).env("RABBITMQ_PID_FILE", &pid_file);
        command.env("RABBITMQ_MNESIA_BASE", processes.path(&name)).env("RABBITMQ_LOG_BASE", processes.path(&name));

        // Without busy waiting, which would count as CPU time.
        command.env("RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS", "+sbwt none +sbwtdcpu none +sbwtdio none");
        processes.spawn(&name, command.env("RABBITMQ_ENABLED_PLUGINS_FILE", &plugins))?;

        // Nodes that start together may each bootstrap a cluster.
        processes.wait_until(&name, async || accepts_login(mqtt[node], Some(RABBITMQ_LOGIN)).await).await?;

        let pid = fs::read_to_string(&pid_file).ok().and_then(|text| text.trim().parse().ok());
        pids.push(pid.ok_or_else(|| Failure::new(format!("{name} has not written its process id")))?);
    }

    Ok(Deployment { login: Some(RABBITMQ_LOGIN), ..Deployment::new(processes, pids, mqtt) })
}

async fn wait_for_mqtt(mut deployment: Deployment) -> Result<Deployment, Failure> {
    let login = deployment.login;
    for address in &deployment.mqtt {
        deployment.processes.wait_until("the broker", async || accepts_login(*address, login).await).await?;
    }
    Ok(deployment)
}

pub(super) async fn accepts_login(address: SocketAddr, login: Option<(&str, &str)>) -> bool {
    let (username, password) = login.unzip();
    let connect = Connect::new(Version::V311, &format!("ready-{}", address.port())).account(username, password);
    MqttConnection::open(address, None, &connect, Instant::now() + CONNECT_TIMEOUT).await.is_ok()
}
