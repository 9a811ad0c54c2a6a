//! What clients such as Patroni expect of the JSON gateway.

use super::*;

#[tokio::test]
async fn keepalive_stream_ends_with_request_in_every_api_version() {
    let member = Member(4);
    let test = async {
        member
            .succeed("", "lease/grant", json!({"ID": 7, "TTL": 600, "comment": [1]}))
            .await;
        for prefix in ["v3", "v3beta", "v3alpha"] {
            let line = format!("POST /{prefix}/lease/keepalive");
            let (status, body) = member.http(CLIENT, &line, "", r#"{"ID": 7} {"ID": 8}"#).await;
            let ttl = |line| serde_json::from_str::<Value>(line).expect(line)["result"]["TTL"].clone();
            let ttls: Vec<Value> = body.lines().map(ttl).collect();
            assert_eq!((status, ttls), (200, vec![json!("600"), Value::Null]), "{prefix}");
        }
    };
    member.run(member.config(), test).await;
}

#[tokio::test]
async fn early_stream_error_sets_http_status() {
    let member = Member(5);
    let test = async {
        member.enable_auth().await;
        let (status, response) = member.call("wrong", "lease/keepalive", json!({"ID": 7})).await;
        let error = &response["error"];
        assert_eq!((status, &error["grpc_code"]), (401, &json!(16)), "{response}");
        assert_eq!(error["message"], "etcdserver: invalid auth token");
    };
    member.run(member.config(), test).await;
}
