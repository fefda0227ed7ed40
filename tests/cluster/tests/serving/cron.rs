//! Cron triggers: a scheduled time from zero, `shoal trigger` with retries, and calls that outlive their leader or lose their worker.

use std::future::ready;

use cluster_tests::{
    cluster::Cluster,
    eventually, guest,
    node::{CommandOutput, Node, kill},
};

fn app(cron: &str, fields: &str) -> String {
    format!(
        "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: night}}\nspec:\n  components:\n    \
         web: {{source: \"{}\", triggers: {{cron: {cron}}}, {fields}}}\n",
        guest("nightly").display()
    )
}

fn run(node: &Node, words: &str) -> CommandOutput {
    node.shoal(&words.split(' ').collect::<Vec<_>>())
}

/// What the guest has logged for `path`, once there are `count` lines: run, attempt and time.
async fn calls(node: &Node, path: &str, count: usize) -> Vec<[String; 3]> {
    let call = |line: &str| {
        let words: Vec<&str> = line.split_once(&format!(" {path} run "))?.1.split(' ').collect();
        Some([0, 2, 4].map(|index| words[index].to_owned()))
    };
    let read = || run(node, "logs night").out.lines().filter_map(call).collect::<Vec<_>>();
    eventually(&format!("{count} calls of {path}"), || ready(Some(read()).filter(|calls| calls.len() >= count))).await
}

async fn until_why(node: &Node, text: &str) -> String {
    let why = || run(node, "why night").out.split_whitespace().collect::<Vec<_>>().join(" ");
    eventually(text, || ready(Some(why()).filter(|said| said.contains(text)))).await
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_an_idle_component_on_the_minute_and_on_request() {
    let node = Node::start().await;
    let cron = "[{schedule: '* * * * *', timeZone: Asia/Kolkata, path: /tick}, {schedule: '0 0 29 2 *', path: '/flaky?status=503&until=1'}, \
                {schedule: '0 0 29 2 *', path: '/wrong?status=404'}, {schedule: '0 0 29 2 *', path: '/down?status=500', retries: 1}]";
    node.apply(&app(cron, "scale: {min: 0, max: 2}")).expect(0);
    assert!(run(&node, "trigger night").expect(1).err.contains("--path '/tick'"));
    run(&node, "trigger night/api").expect(6);

    run(&node, "trigger night/web --path /flaky?status=503&until=1").expect(0);
    let [first, second] = &calls(&node, "/flaky", 2).await[..] else { panic!("two attempts") };
    assert_eq!((&first[0], &first[2], &*first[1], &*second[1]), (&second[0], &second[2], "1", "2"));
    assert!(run(&node, "trigger night --path /wrong?status=404").expect(8).err.contains("failed at attempt 1: answered 404"));
    assert!(run(&node, "trigger night --path /down?status=500").expect(8).err.contains("failed at attempt 2: answered 500"));
    assert!(until_why(&node, "the cron trigger POST /down?status=500 of web fails").await.contains("next at"));
    assert!(run(&node, "events").expect(0).out.contains("CronFailed"));

    let ticks = calls(&node, "/tick", 1).await;
    // Not always the first attempt: the minute may begin while the component is compiled.
    assert!(ticks[0][2].ends_with(":00.000Z"), "{ticks:?}");
    until_why(&node, &format!("the run of {} succeeded", ticks[0][2])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_outlives_its_leader_and_is_repeated_after_its_worker() {
    let cluster = Cluster::start(3, 0).await;
    let cron = "[{schedule: '0 0 29 2 *', path: '/long?ms=8000'}, {schedule: '0 0 29 2 *', path: '/once?ms=20000', retries: 0}]";
    let leader = cluster.leader().await;
    let other = &cluster.nodes[(leader + 1) % 3];
    other.apply(&app(cron, "scale: {perNode: true}")).expect(0);

    run(other, "trigger night --detach --path /long?ms=8000").expect(0);
    calls(other, "/long", 1).await;
    kill(cluster.nodes[leader].child("control-plane").expect("it runs"));
    until_why(other, "succeeded").await;
    assert_eq!(calls(other, "/long", 1).await.len(), 1);

    run(other, "trigger night --detach --path /once?ms=20000").expect(0);
    run(other, "trigger night --detach --path /once?ms=20000").expect(9);
    let id = run(other, "trigger night --detach --path /long?ms=8000").expect(0).out;
    calls(other, "/once", 1).await;
    calls(other, "/long", 2).await;
    cluster.nodes.iter().for_each(|node| kill(node.child("worker").expect("it runs")));
    until_why(other, "failed at attempt 1 (its result is unknown").await;
    let is_retry = |call: &[String; 3]| call[0] == id.trim() && call[1] != "1";
    eventually("another attempt", || async { calls(other, "/long", 1).await.iter().any(is_retry).then_some(()) }).await;
}
