package adminclient

import (
	"context"
	"errors"
	"net/url"

	"holdfast.dev/holdfast/internal/api/admintypes"
)

// ForgetStandby tells the cluster that a standby is gone for good.
func (c *Client) ForgetStandby(ctx context.Context, name string) error {
	err := c.Call(ctx, "standbys/forget", admintypes.ForgetRequest{Standby: name}, &struct{}{})
	if errors.Is(err, admintypes.ErrNoFormer) { // an answer, although Call has passed on to the other members
		return admintypes.ErrNoFormer.WithHint("there is nothing to do unless `holdfast status` names a former cluster that has not answered")
	}
	return err
}

// SetReadOnly makes a change. With On it returns the last log entry that can have changed data.
func (c *Client) SetReadOnly(ctx context.Context, r admintypes.ReadOnlyChange) (index uint64, err error) {
	path := "read-only" // options go into the query: earlier releases refuse unknown JSON fields
	switch {
	case r.Force:
		path += "?force"
	case r.Withdraw != "":
		path += "?withdraw=" + url.QueryEscape(r.Withdraw)
	}
	var answer admintypes.ReadOnlyAnswer
	err = c.Call(ctx, path, admintypes.ReadOnlyRequest{Cluster: r.Cluster, On: r.On, Successor: r.Successor}, &answer)
	return answer.Index, err
}
