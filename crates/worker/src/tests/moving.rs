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
