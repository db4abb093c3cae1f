package watch

import "holdfast.dev/holdfast/internal/store/mvcc"

// decrypt replaces the stored value with its plaintext. It runs once, before any watcher receives
// the event.
func (e *Event) decrypt(decrypter func(*mvcc.KV) ([]byte, error)) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.decrypted {
		return nil
	}
	if e.Type == mvcc.EventPut {
		plain, err := decrypter(&e.KV)
		if err != nil {
			return err
		}
		if !sameMemory(plain, e.KV.Value) {
			e.KV.Value = plain
		}
	}
	e.decrypted = true
	return nil
}

// sameMemory reports whether a and b refer to the same memory.
func sameMemory(a, b []byte) bool {
	return len(a) == len(b) && (len(a) == 0 || &a[0] == &b[0])
}
