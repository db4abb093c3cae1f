package adminclient

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"strings"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
)

// Import uploads a CA and its certificate records. each must call its argument once per record, and
// count is the total number of records.
func (c *Client) Import(ctx context.Context, name string, p pkitypes.Portable, count int64, each func(func(pkitypes.PortableRecord) error) error) (*pkitypes.Import, error) {
	for _, e := range c.o.Endpoints {
		if !strings.HasPrefix(e, "https://") && !strings.HasPrefix(e, "unix://") {
			return nil, endpointError{fmt.Errorf("endpoint %s: refusing to send a CA key in plain text; use https://", e)}
		}
	}
	path, state := admintypes.AuthorityPath(name, "/import"), new(pkitypes.Import)
	if err := c.Call(ctx, path, admintypes.ImportBegin{Authority: p, Records: count}, state); err != nil {
		return nil, err
	}
	path += "/" + url.PathEscape(state.ID)
	var batch []pkitypes.PortableRecord
	size := 0
	send := func() error {
		err := c.Call(ctx, path+"/records", admintypes.ImportRecords{From: state.Done, Records: batch}, state)
		batch, size = batch[:0], 0
		return err
	}
	err := each(func(r pkitypes.PortableRecord) error {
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
		err = c.Call(ctx, path+"/finish", p, state)
	}
	return state, err
}
