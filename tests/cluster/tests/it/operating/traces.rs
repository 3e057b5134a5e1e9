//! Traces across nodes: a CONNECT and a status query leave spans at every node that had a part in them, of one trace each.

use opentelemetry_proto::tonic::{
    collector::trace::v1::{
        ExportTraceServiceRequest, ExportTraceServiceResponse,
        trace_service_server::{TraceService, TraceServiceServer},
    },
    common::v1::any_value::Value,
};
use rollcall_test_cluster::{
    Cluster, Options,
    config::USER,
    deadline::until,
    http::{basic, status_target},
};
use std::{
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::Duration,
};
use tonic::{Request, Response, Status, transport::Server};

/// A span as the collector has it; ids in hexadecimal digits.
#[derive(Clone, Debug)]
struct Told {
    node: String,
    name: String,
    trace: String,
    id: String,
    parent: String,
}

#[derive(Clone, Default)]
struct Collector(Arc<Mutex<Vec<Told>>>);

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        for resource in request.into_inner().resource_spans {
            let attributes = resource.resource.unwrap_or_default().attributes;
            let node = attributes.iter().find(|attribute| attribute.key == "service.instance.id");
            let Some(Value::StringValue(node)) = node.and_then(|node| node.value.clone()?.value) else {
                panic!("no instance is named: {attributes:?}");
            };

            let spans = resource.scope_spans.into_iter().flat_map(|scope| scope.spans);
            self.0.lock().unwrap().extend(spans.map(|span| Told {
                node: node.clone(),
                name: span.name,
                trace: hex(&span.trace_id),
                id: hex(&span.span_id),
                parent: hex(&span.parent_span_id),
            }));
        }

        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

impl Collector {
    /// Listens until the process ends.
    fn start(&self) -> SocketAddr {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();

        let address = listener.local_addr().unwrap();
        let service = TraceServiceServer::new(self.clone());
        std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(async {
                let listener = tokio::net::TcpListener::from_std(listener).unwrap();
                let incoming = tonic::transport::server::TcpIncoming::from(listener);
                Server::builder().serve_with_incoming(service, incoming).await.unwrap();
            });
        });

        address
    }

    /// The spans from `name` up to the first one of its trace, where all of them are known.
    fn way_up(&self, name: &str, is_wanted: impl Fn(&[Told]) -> bool) -> Result<Vec<Told>, String> {
        let told = self.0.lock().unwrap();
        let ways = told.iter().filter(|span| span.name == name).map(|span| {
            let mut way = vec![span.clone()];
            while let Some(above) = told.iter().find(|above| above.id == way[way.len() - 1].parent) {
                way.push(above.clone());
            }
            way
        });

        ways.into_iter().find(|way| is_wanted(way)).ok_or_else(|| format!("{told:?}"))
    }
}

#[test]
fn a_connect_and_a_query_each_form_one_trace_across_nodes() {
    let collector = Collector::default();
    let endpoint = collector.start();
    let more = format!("[telemetry]\notlp_endpoint = \"http://{endpoint}\"\ntrace_one_in = 1\n");
    let cluster = Cluster::start(Options { more, ..Options::beside_others() });

    // The first node leads the partitions, so claims from the second cross nodes.
    let _held: Vec<_> = (0..12).map(|device| cluster.connect(1, &format!("traced{device}"))).collect();
    let names = |way: &[Told]| way.iter().map(|span| span.name.clone()).collect::<Vec<_>>();
    let crossed = |way: &[Told]| {
        names(way) == ["commit", "answer a node", "claim", "CONNECT"]
            && way[0].node == way[1].node
            && way[2].node == "n2"
            && way[0].node != "n2"
    };

    let way =
        until("a CONNECT is traced to the leader", Duration::from_secs(20), || collector.way_up("commit", crossed));
    assert!(way.iter().all(|span| span.trace == way[0].trace), "{way:?}");

    // Asked for by the asker, whose span is the parent of all.
    let trace = "0af7651916cd43dd8448eb211c80319c";
    let asker = "b7ad6b7169203331";
    let traceparent = format!("00-{trace}-{asker}-01");
    let authorization = basic(USER.0, USER.1);
    for device in 0..12 {
        let headers = [("Authorization", authorization.as_str()), ("traceparent", traceparent.as_str())];
        let answer = cluster.request(2, "GET", &status_target(&format!("traced{device}")), &headers).unwrap();
        assert_eq!(answer.text(), r#"{"online":true}"#);
    }

    let crossed = |way: &[Told]| {
        names(way) == ["answer a node", "read point", "status query"] && way[0].node != "n3" && way[0].trace == trace
    };
    let way = until("a question is traced to the leader", Duration::from_secs(20), || {
        collector.way_up("answer a node", crossed)
    });
    assert!(way[1..].iter().all(|span| span.node == "n3" && span.trace == trace), "{way:?}");
    assert_eq!(way[2].parent, asker);
}
