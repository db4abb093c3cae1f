package adminapi

import (
	"net/http"
	"strconv"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/security/policy"
)

// handleStandbys registers these routes:
//
//	GET  follow?standby=NAME&recipient=age1…&public=HOST:PORT&cluster=ID&after=INDEX&term=TERM&digest=N&origin=N
//	POST standbys/forget                    ForgetRequest -> {}
//	POST read-only[?force|?withdraw=NAME[&abandon]] ReadOnlyRequest -> ReadOnlyAnswer
//
// The follow route continuously streams the data that a standby is missing; see
// backup.Service.Follow.
func (a *API) handleStandbys(mux *http.ServeMux) {
	mux.HandleFunc("GET "+admintypes.AdminPrefix+"follow", a.serveFollow)
	mux.HandleFunc("POST "+admintypes.AdminPrefix+"standbys/forget", func(w http.ResponseWriter, r *http.Request) {
		var req admintypes.ForgetRequest
		if !readJSON(w, r, &req) {
			return
		}
		who := a.o.Principal(r.Context())
		if req.Standby != backup.FormerName {
			answerJSON(w, struct{}{}, a.o.Backups.ForgetStandby(r.Context(), who, req.Standby))
			return
		}
		err := a.o.Authority.Administer(who, policy.Follow, "forget the former cluster", "")
		if err == nil {
			err = a.o.ForgetFormer(r.Context())
		}
		answerJSON(w, struct{}{}, err)
	})
	mux.HandleFunc("POST "+admintypes.AdminPrefix+"read-only", func(w http.ResponseWriter, r *http.Request) {
		var req admintypes.ReadOnlyRequest
		if !readJSON(w, r, &req) {
			return
		}
		q := r.URL.Query()
		index, err := a.o.SetReadOnly(r.Context(), a.o.Principal(r.Context()), admintypes.ReadOnlyChange{
			Cluster: req.Cluster, On: req.On, Successor: req.Successor, Force: q.Has("force"), Withdraw: q.Get("withdraw"), Abandon: q.Has("abandon"), Failover: q.Get("failover"),
		})
		answerJSON(w, admintypes.ReadOnlyAnswer{Index: index}, err)
	})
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
			writeFault(w, pkitypes.ErrBadRequest.WithHint("%s: expected a number", name))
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
		a.o.Log.Info("replication stream to a standby was interrupted; the standby must reconnect", "remote-addr", r.RemoteAddr, "error", err)
		panic(http.ErrAbortHandler)
	}
}
