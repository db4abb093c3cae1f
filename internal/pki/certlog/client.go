package certlog

import (
	"context"
	"crypto/x509"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/pkitypes"
)

// FetchCheckpoint returns the newest checkpoint of the certificate log. Unless kept is the zero
// value, it verifies that the log is consistent with kept.
func FetchCheckpoint(ctx context.Context, c api.Caller, kept Checkpoint) (Checkpoint, error) {
	head, err := api.LogHead.Call(ctx, c, api.LogQuery{Size: kept.Size})
	if err != nil {
		return Checkpoint{}, err
	}
	if kept == (Checkpoint{}) {
		return ParseCheckpoint(head.Checkpoint)
	}
	return continues(head, kept)
}

// FetchEntry returns the entry of a certificate, verified against a checkpoint.
func FetchEntry(ctx context.Context, c api.Caller, in Checkpoint, cert *x509.Certificate) (pkitypes.LogEntry, error) {
	e, err := api.FindLogEntry.Call(ctx, c, api.LogSearch{Size: in.Size, Certificate: cert.Raw})
	if err != nil {
		return e, err
	}
	e.Leaf = cert.Raw // reject a proof for a different certificate
	return e, in.Includes(e)
}

// FetchEntries verifies every entry of a checkpoint, starting at index from, and passes it to each.
func FetchEntries(ctx context.Context, c api.Caller, in Checkpoint, from int64, each func(pkitypes.LogEntry) error) error {
	for from < in.Size {
		page, err := api.LogEntries.Call(ctx, c, api.LogPage{Size: in.Size, From: from})
		if err != nil {
			return err
		}
		if len(page.Entries) == 0 {
			return ErrBadProof.WithHint("the member did not return entry %d of %d", from, in.Size)
		}
		for _, e := range page.Entries {
			e.Index = from // prevent the member from skipping entries
			if err := in.Includes(e); err != nil {
				return err
			}
			if err := each(e); err != nil {
				return err
			}
			from++
		}
	}
	return nil
}
