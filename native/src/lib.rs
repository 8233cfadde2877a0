//! Optional speed-ups. `primitives/signatures.py` and `state/tree.py` give the same results without this extension.

mod signatures;
mod tree;

use pyo3::prelude::*;

#[pymodule]
fn p2pledger_native(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add_class::<tree::InnerNodes>()?;
    module.add_function(wrap_pyfunction!(signatures::judged, module)?)
}
