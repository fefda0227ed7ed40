//! An instance that has moved to another node keeps its streams.

use super::*;

/// `hello/web` with the placement 1, which stops, and the placement `other` of another app.
fn stopping(generation: u64, moved: bool, other: Wanted) -> AssignmentPart {
    let mut program = place("hello/web", 1, 1, Wanted::Stop);
    program.placements[0].moved = moved;
    let other = AssignedProgram { digest: program.digest, ..place("other/web", 1, 2, other) };
    Assignment { routes: vec![route("other.localhost", "other/web", 1)], ..assignment(generation, vec![program, other]) }.into()
}

#[tokio::test(flavor = "multi_thread")]
async fn stream_of_a_moved_instance_is_reported_and_lasts_until_it_ends_or_the_mark_is_cleared() {
    for is_cleared in [true, false] {
        let directory = tempfile::tempdir().unwrap();
        let mut control = ControlPlaneStub::listen(directory.path());
        let worker = WorkerFixture::start(directory.path(), Arc::default()).await;
        control.assign.send_replace(Some(serving(1, vec![place("hello/web", 1, 1, Wanted::Run)], 1).into()));
        control.wait_for_phase(1, Phase::Ready).await;
        let (mut response, driver) = worker.ask("hello.localhost", "/endless").await;
        timeout(DEADLINE, response.frame()).await.expect("a frame").unwrap().unwrap();
        control.assign.send_replace(Some(stopping(2, true, Wanted::Run)));
        control.wait_for_phase(1, Phase::Draining).await;
        control.wait_for_phase(2, Phase::Ready).await;

        // A drain that begins later reaches its timeout.
        let _other = worker.ask("other.localhost", "/endless").await;
        control.assign.send_replace(Some(stopping(3, true, Wanted::Stop)));
        control.wait_for_phase(2, Phase::Stopped).await;
        let open = [api::load::InstanceLoad { revision: model::id::RevisionNumber(1), ordinal: 1, open: 1 }];
        control.loads.mark_unchanged();
        timeout(DEADLINE, control.loads.changed()).await.expect("a load report").unwrap();
        let has_stream =
            |report: &Option<LoadReport>| report.iter().flat_map(|report| &report.components).any(|load| load.instances == open);
        timeout(DEADLINE, control.loads.wait_for(has_stream)).await.expect("the stream is open").unwrap();
        control.wait_for_phase(1, Phase::Draining).await;

        if is_cleared {
            control.assign.send_replace(Some(stopping(4, false, Wanted::Stop)));
            assert!(timeout(DEADLINE, response.frame()).await.expect("an end").expect("no whole body").is_err());
        }
        drop((response, driver));
        control.wait_for_phase(1, Phase::Stopped).await;
        worker.end().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn transfer_of_an_upstream_outlasts_its_instance_until_its_own_target_is_removed() {
    let urls = ["http://127.0.0.1:81", "http://127.0.0.1:82", "http://127.0.0.1:83"];
    let assigned = |generation, wanted, routed: &[&str]| {
        let upstream = serde_json::from_value(serde_json::json!({"targets": urls})).unwrap();
        let mut assignment = serving(generation, vec![api::node::AssignedProgram { upstream, ..place("hello/web", 1, 1, wanted) }], 1);
        assignment.programs[0].has_known_targets = true;
        assignment.routes[0].targets = routed.iter().map(ToString::to_string).collect();
        Some(assignment.into())
    };
    // The first target is removed with the instance, or later.
    for removed_at_stop in [0, 1] {
        let directory = tempfile::tempdir().unwrap();
        let mut control = ControlPlaneStub::listen(directory.path());
        let worker = WorkerFixture::start(directory.path(), Arc::default()).await;
        control.assign.send_replace(assigned(1, Wanted::Run, &urls));
        control.wait_for_phase(1, Phase::Ready).await;
        let mut transfers = Vec::new();
        for url in urls {
            let (pieces, mut body) = tokio::sync::mpsc::channel::<&'static str>(1);
            let frame = |piece: &'static str| Ok::<_, Infallible>(Frame::data(Bytes::from(piece)));
            let frames = stream::poll_fn(move |cx| body.poll_recv(cx).map(|piece| piece.map(frame)));
            let request = http::Request::post("/echo").header("host", "hello.localhost").header("x-target", url);
            transfers.push((pieces, worker.send(request.body(StreamBody::new(frames)).unwrap()).await));
        }
        for removed in removed_at_stop..=urls.len() {
            control.assign.send_replace(assigned(2 + removed as u64, Wanted::Stop, &urls[removed..]));
            control.wait_for_phase(1, Phase::Stopped).await;
            if removed > 0 {
                let (_pieces, (mut response, _driver)) = transfers.remove(0);
                assert!(timeout(DEADLINE, response.frame()).await.expect("an end").expect("no whole body").is_err());
            }
            for (pieces, (response, _)) in &mut transfers {
                pieces.send("later").await.unwrap();
                assert_eq!(timeout(DEADLINE, response.frame()).await.expect("a frame").unwrap().unwrap().into_data().unwrap(), "later");
            }
        }
        worker.end().await;
    }
}
