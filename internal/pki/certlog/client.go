package certlog

import (
	"context"
	"crypto/x509"
	"fmt"

	"holdfast.dev/holdfast/internal/api/adminclient"
)

// FindBody is the request body for looking up the log entry of a certificate.
type FindBody struct {
	Certificate []byte `json:"certificate"` // DER
}

// EntriesAnswer is one page of log entries.
type EntriesAnswer struct {
	Entries []Entry `json:"entries"`
}

// FetchCheckpoint returns the newest checkpoint of the certificate log. Unless kept is the zero
// value, it verifies that the log is consistent with kept.
func FetchCheckpoint(ctx context.Context, c *adminclient.Client, kept Checkpoint) (Checkpoint, error) {
	var head Head
	if err := c.Call(ctx, fmt.Sprintf("ca/log/head?size=%d", kept.Size), nil, &head); err != nil {
		return Checkpoint{}, err
	}
	if kept == (Checkpoint{}) {
		return ParseCheckpoint(head.Checkpoint)
	}
	return head.Continues(kept)
}

// FetchEntry returns the entry of a certificate, verified against a checkpoint.
func FetchEntry(ctx context.Context, c *adminclient.Client, in Checkpoint, cert *x509.Certificate) (Entry, error) {
	var e Entry
	if err := c.Call(ctx, fmt.Sprintf("ca/log/find?size=%d", in.Size), FindBody{Certificate: cert.Raw}, &e); err != nil {
		return e, err
	}
	e.Leaf = cert.Raw // reject a proof for a different certificate
	return e, in.Includes(e)
}

// FetchEntries verifies every entry of a checkpoint, starting at index from, and passes it to each.
func FetchEntries(ctx context.Context, c *adminclient.Client, in Checkpoint, from int64, each func(Entry) error) error {
	for from < in.Size {
		var page EntriesAnswer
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
