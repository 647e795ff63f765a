//! The input files of the simulator.

use anyhow::Result;
use orlop_simulator::Input;

const NODES: &[u8] = include_bytes!("../../../host/ops/simulator/testdata/nodes.csv");
const PODS: &[u8] = include_bytes!("../../../host/ops/simulator/testdata/pods.csv");

/// One file of each format.
///
/// # Errors
/// Never.
pub fn seeds() -> Result<Vec<Vec<u8>>> {
    let files: [&[u8]; 7] = [
        NODES,
        PODS,
        include_bytes!("../../../host/ops/simulator/testdata/jobs.swf"),
        include_bytes!("../../../host/ops/simulator/testdata/jobs.swf.xz"),
        include_bytes!("../../../host/ops/simulator/testdata/sacct.txt"),
        include_bytes!("../../../host/ops/simulator/testdata/format-1/history.json"),
        include_bytes!("../../../docs/examples/scenarios/gpu-lab.yaml"),
    ];
    Ok(files.map(<[u8]>::to_vec).into())
}

/// As a workload and as a list of nodes, any input is accepted or rejected with a message.
///
/// # Errors
/// If an error has no text.
pub fn run(input: &[u8]) -> Result<()> {
    for (workload, nodes) in [(input, None), (input, Some(NODES)), (PODS, Some(input))] {
        if let Err(error) = Input::parse(workload, nodes, None) {
            anyhow::ensure!(!error.to_string().is_empty(), "an error without a message");
        }
    }
    Ok(())
}
