//! Lends the memory of Python's buffers to a call that releases the GIL. As with `os.readv` and
//! `os.write`, the program must not use a buffer in another thread meanwhile.

#![expect(unsafe_code, reason = "the buffer protocol hands out raw memory")]

use std::ptr::NonNull;

use pyo3::PyResult;
use pyo3::buffer::PyBuffer;
use pyo3::exceptions::PyTypeError;

pub(crate) fn readable(buffer: &PyBuffer<u8>) -> PyResult<&[u8]> {
    // SAFETY: the exporter keeps the memory in place while `buffer` lives.
    Ok(unsafe { memory(buffer)?.as_ref() })
}

pub(crate) fn writable(buffer: &mut PyBuffer<u8>) -> PyResult<&mut [u8]> {
    if buffer.readonly() {
        return Err(PyTypeError::new_err("the buffer is read-only"));
    }
    // SAFETY: as above. The memory is writable, and the caller has lent it for this call.
    Ok(unsafe { memory(buffer)?.as_mut() })
}

fn memory(buffer: &PyBuffer<u8>) -> PyResult<NonNull<[u8]>> {
    if buffer.len_bytes() == 0 {
        // Its pointer may be null.
        return Ok(NonNull::slice_from_raw_parts(NonNull::dangling(), 0));
    }
    buffer
        .as_slice_ptr()
        .ok_or_else(|| PyTypeError::new_err("the buffer is not contiguous"))
}
