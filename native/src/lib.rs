//! Optional speed-ups. Each module names the Python code that gives the same results without this extension.

mod buffered_rows;
mod effects;
mod gil;
mod keys;
mod log_entry;
mod merkle;
mod patches;
mod signatures;
mod transactions;
mod tree;
mod write_buffer;

use pyo3::prelude::*;

#[pymodule]
fn p2pledger_native(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add_class::<tree::InnerNodes>()?;
    module.add_class::<write_buffer::WriteBuffer>()?;
    module.add_function(wrap_pyfunction!(effects::block_results, module)?)?;
    module.add_function(wrap_pyfunction!(merkle::hash_each, module)?)?;
    module.add_function(wrap_pyfunction!(merkle::root_of_hashes, module)?)?;
    module.add_function(wrap_pyfunction!(patches::apply_patch, module)?)?;
    module.add_function(wrap_pyfunction!(patches::patch_between, module)?)?;
    module.add_function(wrap_pyfunction!(transactions::parse_transactions, module)?)?;
    module.add_function(wrap_pyfunction!(signatures::judged, module)?)
}
