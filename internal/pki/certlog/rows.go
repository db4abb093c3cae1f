package certlog

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// KeyPurpose is the purpose with which the signing key in caspace.LogKeyRow is encrypted.
const KeyPurpose = "certificate log key"

var headRow = caspace.LogRows + "head"

func nameOf(record *mvcc.KV) string { return string(record.Key[len(caspace.IssuedRows):]) }

// leafOf returns the tree leaf for a record. An unreadable record is treated as a record without a
// certificate, so that it cannot block the log permanently.
func leafOf(record *mvcc.KV) []byte {
	if der := trailingDER(record.Value); len(der) > 0 {
		return der
	}
	var r struct {
		DER []byte `json:"der"`
	}
	if err := json.Unmarshal(record.Value, &r); err != nil || len(r.DER) == 0 {
		return []byte(pkitypes.RecordLeaf + nameOf(record))
	}
	return r.DER
}

// trailingDER returns the certificate if it is the last field of a record, or else nil. Package
// authority writes the field last, so the other fields need not be decoded. A JSON string cannot
// contain an unescaped quote, so the text of another field is never mistaken for the certificate.
func trailingDER(record []byte) []byte {
	rest, ok := bytes.CutSuffix(record, []byte(`"}`))
	quote := bytes.LastIndexByte(rest, '"')
	if !ok || !bytes.HasSuffix(rest[:quote+1], []byte(`,"der":"`)) {
		return nil
	}
	der, err := base64.StdEncoding.AppendDecode(nil, rest[quote+1:])
	if err != nil {
		return nil
	}
	return der
}

// head is the row that stores the current checkpoint and the log's progress.
type head struct {
	Checkpoint string `json:"checkpoint"`
	Size       int64  `json:"size"`
	Through    int64  `json:"through"` // the records up to this revision are in the log
	Gap        *gap   `json:"gap,omitempty"`

	revision int64 // revision of the row; 0 if the log has not been created
}

// rows reads and writes SpaceCA.
type rows struct{ caspace.Space }

// first returns the first row that matches q, or nil if there is none.
func (r rows) first(ctx context.Context, q mvcc.Query) (*mvcc.KV, error) {
	q.Limit, q.NoCount = 1, true
	page, err := r.Range(ctx, q, true)
	if err != nil || len(page.KVs) == 0 {
		return nil, err
	}
	return &page.KVs[0], nil
}

// head returns the head, and the revision at which it was read.
func (r rows) head(ctx context.Context, serializable bool) (h head, revision int64, err error) {
	page, err := r.Range(ctx, caspace.Key([]byte(headRow)), serializable)
	if err != nil || len(page.KVs) == 0 {
		return h, page.Revision, err
	}
	h.revision = page.KVs[0].ModRevision
	err = caspace.Decode(&page.KVs[0], &h)
	return h, page.Revision, err
}

// commit writes the head and other rows atomically. It does nothing if the head has changed since
// it was read.
func (r rows) commit(ctx context.Context, h head, others ...state.Op) error {
	value, err := json.Marshal(h)
	if err != nil {
		return err
	}
	_, err = r.Txn(ctx, []state.Compare{caspace.Unchanged([]byte(headRow), h.revision)}, append(others, state.Op{Put: caspace.Put([]byte(headRow), value)})...)
	return err
}
