package adminclient

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
)

// Import uploads a CA and its certificate records. each must call its argument once per record, and
// count is the total number of records. If the upload is interrupted, Import also returns its progress.
func (c *Client) Import(ctx context.Context, name string, p pkitypes.Portable, count int64, each func(func(pkitypes.PortableRecord) error) error) (*pkitypes.Import, error) {
	for _, e := range c.o.Endpoints {
		if !strings.HasPrefix(e, "https://") && !strings.HasPrefix(e, "unix://") {
			return nil, endpointError{fmt.Errorf("endpoint %s: refusing to send a CA key in plain text; use https://", e)}
		}
	}
	state, err := api.BeginImport.At(name).Call(ctx, c, admintypes.ImportBegin{Authority: p, Records: count})
	if err != nil {
		return nil, err
	}
	advance := func(next pkitypes.Import, err error) error {
		if err == nil {
			state = next
		}
		return err
	}
	var batch []pkitypes.PortableRecord
	size := 0
	send := func() error {
		err := advance(api.ImportRecords.At(name, state.ID).Call(ctx, c, admintypes.ImportRecords{From: state.Done, Records: batch}))
		batch, size = batch[:0], 0
		return err
	}
	err = each(func(r pkitypes.PortableRecord) error {
		text, err := json.Marshal(r)
		if batch, size = append(batch, r), size+len(text); err != nil || len(batch) < pkitypes.MaxBatch && size < admintypes.MaxBody/2 {
			return err
		}
		return send()
	})
	if err == nil && len(batch) > 0 {
		err = send()
	}
	if err == nil {
		err = advance(api.FinishImport.At(name, state.ID).Call(ctx, c, p))
	}
	return &state, err
}
