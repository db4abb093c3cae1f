package certlog

import (
	"context"
	"crypto/x509"
	"fmt"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/pkitypes"
)

// FetchCheckpoint returns the newest checkpoint of the certificate log. Unless kept is the zero
// value, it verifies that the log is consistent with kept.
func FetchCheckpoint(ctx context.Context, c *adminclient.Client, kept Checkpoint) (Checkpoint, error) {
	var head pkitypes.LogHead
	if err := c.Call(ctx, fmt.Sprintf("ca/log/head?size=%d", kept.Size), nil, &head); err != nil {
		return Checkpoint{}, err
	}
	if kept == (Checkpoint{}) {
		return ParseCheckpoint(head.Checkpoint)
	}
	return continues(head, kept)
}

// FetchEntry returns the entry of a certificate, verified against a checkpoint.
func FetchEntry(ctx context.Context, c *adminclient.Client, in Checkpoint, cert *x509.Certificate) (pkitypes.LogEntry, error) {
	var e pkitypes.LogEntry
	if err := c.Call(ctx, fmt.Sprintf("ca/log/find?size=%d", in.Size), pkitypes.LogFind{Certificate: cert.Raw}, &e); err != nil {
		return e, err
	}
	e.Leaf = cert.Raw // reject a proof for a different certificate
	return e, in.Includes(e)
}

// FetchEntries verifies every entry of a checkpoint, starting at index from, and passes it to each.
func FetchEntries(ctx context.Context, c *adminclient.Client, in Checkpoint, from int64, each func(pkitypes.LogEntry) error) error {
	for from < in.Size {
		var page pkitypes.LogEntries
		if err := c.Call(ctx, fmt.Sprintf("ca/log/entries?size=%d&from=%d", in.Size, from), nil, &page); err != nil {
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
