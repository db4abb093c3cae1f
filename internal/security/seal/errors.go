package seal

import (
	"fmt"

	"holdfast.dev/holdfast/internal/base/fault"
)

// Errors returned for sealed data. Use errors.Is to test for them. These errors are permanent and
// must not be retried.
var (
	// ErrTampered means that the checksums are valid but authentication failed. The data was
	// modified deliberately, encrypted with a different key, or moved from another location.
	ErrTampered = fault.New(fault.Corrupt, "sealed data failed authentication")
	// ErrCorrupt means that data which had been durably written is corrupt.
	ErrCorrupt = fault.New(fault.Corrupt, "sealed data is corrupt")
	// ErrRolledBack means that the KEYRING is older than a file that it should decrypt.
	ErrRolledBack = fault.New(fault.Corrupt, "the keyring is older than the encrypted files")
	// ErrIncomplete means that a crash interrupted the creation of a stream segment, so the segment
	// contains no frames.
	ErrIncomplete = fault.New(fault.NotFound, "the stream segment was never started")
	// ErrNoKeyring means that the directory has no KEYRING file.
	ErrNoKeyring = fault.New(fault.NotFound, "keyring not found")
	// ErrWrongKEK means that none of the given KEKs unlocks the keyring.
	ErrWrongKEK = fault.New(fault.Denied, "no given key opens the keyring")
)

// ErrUnavailable means that a key provider cannot be used at the moment, because it is down, slow or
// sealed, or because it rejects this host's credentials. The operation may be retried.
var ErrUnavailable = fault.New(fault.Unavailable, "the key provider is unavailable")

// corruptionError describes where and how a sealed file failed verification.
type corruptionError struct {
	kind   *fault.Error // one of the sentinel errors above
	path   string
	offset int64 // file offset at which the problem was detected
	detail string
}

func corruptAt(kind *fault.Error, path string, offset int64, format string, args ...any) error {
	return &corruptionError{kind: kind, path: path, offset: offset, detail: fmt.Sprintf(format, args...)}
}

// Error returns the path, offset and reason. It never includes file contents.
func (d *corruptionError) Error() string {
	return fmt.Sprintf("%s at byte %d: %s: %s", d.path, d.offset, d.kind.Reason, d.detail)
}

// Unwrap returns the sentinel error.
func (d *corruptionError) Unwrap() error { return d.kind }

// errorWithHint returns an error with advice for the operator.
func errorWithHint(kind *fault.Error, hint string, format string, args ...any) error {
	return fmt.Errorf("%s: %w", fmt.Sprintf(format, args...), kind.WithHint("%s", hint))
}
