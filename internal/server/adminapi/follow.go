package adminapi

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strconv"

	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/pki/authority"
)

// handleStandbys serves:
//
//	GET  follow?standby=NAME&recipient=age1…&public=HOST:PORT&cluster=ID&after=INDEX&term=TERM&digest=N&origin=N   what a standby lacks, without end: see backup.Service.Follow
//	POST standbys/forget                                             forgetRequest -> {}
//	POST read-only[?force|?withdraw=NAME]                            readOnlyRequest -> readOnlyAnswer
func (a *API) handleStandbys(mux *http.ServeMux) {
	mux.HandleFunc("GET "+AdminPrefix+"follow", a.serveFollow)
	mux.HandleFunc("POST "+AdminPrefix+"standbys/forget", func(w http.ResponseWriter, r *http.Request) {
		var req forgetRequest
		if !readJSON(w, r, &req) {
			return
		}
		who := a.o.Principal(r.Context())
		if req.Standby != backup.FormerName {
			answerJSON(w, struct{}{}, a.o.Backups.ForgetStandby(r.Context(), who, req.Standby))
			return
		}
		err := a.o.Authority.Administer(who, "forget the former cluster", "")
		if err == nil {
			err = a.o.ForgetFormer(r.Context())
		}
		answerJSON(w, struct{}{}, err)
	})
	mux.HandleFunc("POST "+AdminPrefix+"read-only", func(w http.ResponseWriter, r *http.Request) {
		var req readOnlyRequest
		if !readJSON(w, r, &req) {
			return
		}
		q := r.URL.Query()
		index, err := a.o.SetReadOnly(r.Context(), a.o.Principal(r.Context()), ReadOnlyChange{
			Cluster: req.Cluster, On: req.On, Successor: req.Successor, Force: q.Has("force"), Withdraw: q.Get("withdraw"),
		})
		answerJSON(w, readOnlyAnswer{index}, err)
	})
}

// forgetRequest names a standby that is gone.
type forgetRequest struct {
	Standby string `json:"standby"`
}

// ErrNoFormer means that there is no former cluster to forget. Its kind makes clients ask the next
// member, because in earlier releases only the member that took over knows the former cluster.
var ErrNoFormer = fault.New(fault.Unavailable, "this member waits for no former cluster")

// ForgetStandby tells the cluster that a standby is gone for good.
func (c *Client) ForgetStandby(ctx context.Context, name string) error {
	err := c.Call(ctx, "standbys/forget", forgetRequest{name}, &struct{}{})
	if errors.Is(err, ErrNoFormer) { // an answer, although Call has passed on to the other members
		return ErrNoFormer.WithHint("there is nothing to do unless `holdfast status` names a former cluster that has not answered")
	}
	return err
}

type readOnlyRequest struct {
	Cluster   uint64 `json:"cluster,string,omitempty"`
	On        bool   `json:"on"`
	Successor string `json:"successor,omitempty"`
}

type readOnlyAnswer struct {
	Index uint64 `json:"index,string"`
}

// ReadOnlyChange makes a cluster read-only for clients, or writable again.
type ReadOnlyChange struct {
	Cluster   uint64 // 0: whichever cluster answers
	On        bool
	Successor string // with On: the cluster that takes over
	Force     bool   // without On: also if the successor answers
	Withdraw  string // without On: only if this is the successor, which gives up its take-over
}

// SetReadOnly makes a change. With On it returns the last log entry that can have changed data.
func (c *Client) SetReadOnly(ctx context.Context, r ReadOnlyChange) (index uint64, err error) {
	path := "read-only" // options go into the query: earlier releases refuse unknown JSON fields
	switch {
	case r.Force:
		path += "?force"
	case r.Withdraw != "":
		path += "?withdraw=" + url.QueryEscape(r.Withdraw)
	}
	var answer readOnlyAnswer
	err = c.Call(ctx, path, readOnlyRequest{r.Cluster, r.On, r.Successor}, &answer)
	return answer.Index, err
}

// Follow writes to w what a standby lacks, until ctx or the connection ends: see backup.Service.Follow.
func (c *Client) Follow(ctx context.Context, r backup.FollowRequest, w io.Writer) error {
	return c.Copy(ctx, "follow?"+url.Values{
		"standby": {r.Standby}, "recipient": {r.Recipient}, "public": r.Public, "cluster": {strconv.FormatUint(r.Cluster, 10)},
		"after": {strconv.FormatUint(r.After.Index, 10)}, "term": {strconv.FormatUint(r.After.Term, 10)},
		"digest": {strconv.FormatUint(r.After.Digest, 10)}, "origin": {strconv.FormatUint(r.After.Origin, 10)},
	}.Encode(), func() (io.Writer, error) { return w, nil })
}

func (a *API) serveFollow(w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	req := backup.FollowRequest{Standby: q.Get("standby"), Recipient: q.Get("recipient"), Public: q["public"]}
	for name, to := range map[string]*uint64{
		"cluster": &req.Cluster, "after": &req.After.Index, "term": &req.After.Term, "digest": &req.After.Digest, "origin": &req.After.Origin,
	} {
		if !q.Has(name) && (name == "digest" || name == "origin") {
			continue // the standby runs a release without history digests
		}
		var err error
		if *to, err = strconv.ParseUint(q.Get(name), 10, 64); err != nil {
			writeFault(w, authority.ErrBadRequest.WithHint("%s: expected a number", name))
			return
		}
	}
	control := http.NewResponseController(w)
	out := &deadlineWriter{w: w, control: control}
	err := a.o.Backups.Follow(r.Context(), a.o.Principal(r.Context()), req, out, control.Flush)
	switch {
	case err == nil:
	case out.written == 0:
		writeFault(w, err)
	default:
		a.o.Log.Info("a standby has to ask again", "remote-addr", r.RemoteAddr, "error", err)
		panic(http.ErrAbortHandler)
	}
}
