package adminclient

import (
	"context"
	"errors"
	"net/url"

	"holdfast.dev/holdfast/internal/api/admintypes"
)

// ForgetStandby tells the cluster that a standby is permanently gone.
func (c *Client) ForgetStandby(ctx context.Context, name string) error {
	err := c.Call(ctx, "standbys/forget", admintypes.ForgetRequest{Standby: name}, &struct{}{})
	if errors.Is(err, admintypes.ErrNoFormer) { // a definitive result, even though Call went on to try the other members
		return admintypes.ErrNoFormer.WithHint("no action is needed unless `holdfast status` reports a former cluster that has not responded")
	}
	return err
}

// SetReadOnly makes the cluster read-only or writable. If r.On is set, it returns the index of the
// last log entry that may have changed data.
func (c *Client) SetReadOnly(ctx context.Context, r admintypes.ReadOnlyChange) (index uint64, err error) {
	path := "read-only" // pass options in the query, because earlier releases reject unknown JSON fields
	switch {
	case r.Force:
		path += "?force"
	case r.On && r.Failover != "":
		path += "?failover=" + url.QueryEscape(r.Failover)
	case r.Withdraw != "":
		path += "?withdraw=" + url.QueryEscape(r.Withdraw)
		if r.Abandon {
			path += "&abandon&failover=" + url.QueryEscape(r.Failover)
		}
	}
	var answer admintypes.ReadOnlyAnswer
	err = c.Call(ctx, path, admintypes.ReadOnlyRequest{Cluster: r.Cluster, On: r.On, Successor: r.Successor}, &answer)
	return answer.Index, err
}
