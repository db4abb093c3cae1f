package peerapi

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/store/state"
)

const (
	replacePath = "/holdfast/v1/replace"

	replaceDialTime = time.Second // at the first start of a member most often nobody is there yet
	replaceTime     = 10 * time.Second
	maxReplaceBody  = 64 << 10
	maxAddresses    = 16
)

// replaceRequest is what a member with an empty disk asks.
type replaceRequest struct {
	Name     string   `json:"name"`
	PeerURLs []string `json:"peerURLs"`
}

// replaceAnswer says what it is from now on.
type replaceAnswer struct {
	Member  string       `json:"member"` // decimal, as in peerMember
	Members []peerMember `json:"members"`
}

func decodeReplaceRequest(data []byte) (q replaceRequest, err error) {
	if err := json.Unmarshal(data, &q); err != nil || len(q.PeerURLs) == 0 || len(q.PeerURLs) > maxAddresses || len(q.Name) > 255 {
		return replaceRequest{}, fault.New(fault.Invalid, "expected a name and peer URLs")
	}
	return q, nil
}

func decodeReplaceAnswer(data []byte) (member uint64, members []state.Member, err error) {
	var answer replaceAnswer
	if err := json.Unmarshal(data, &answer); err != nil {
		return 0, nil, err
	}
	if member, err = strconv.ParseUint(answer.Member, 10, 64); err != nil {
		return 0, nil, err
	}
	members, err = parseMembers(answer.Members)
	if err == nil && !slices.ContainsFunc(members, func(m state.Member) bool { return m.ID == member }) {
		err = errors.New("it lists another cluster's members")
	}
	return member, members, err
}

// serveReplace answers a member that starts with an empty directory. 204: the cluster has not met it before, so that it starts as it was
// told. 503: not now.
func (h *handler) serveReplace(w http.ResponseWriter, r *http.Request) {
	who := authn.PrincipalFromContext(r.Context())
	if _, proven := who.Certificate(); !proven { // in the clear and under auto-tls anybody could be anybody
		http.Error(w, "only a member with a certificate may ask", http.StatusForbidden)
		return
	}
	data, err := io.ReadAll(io.LimitReader(r.Body, maxReplaceBody))
	if err != nil {
		return // the connection ended
	}
	q, err := decodeReplaceRequest(data)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	member, members, err := h.asked.Replace(r.Context(), who, q.Name, q.PeerURLs)
	switch {
	case err != nil:
		f := fault.From(err)
		http.Error(w, f.Reason+": "+f.Hint, http.StatusServiceUnavailable)
	case member == 0:
		w.WriteHeader(http.StatusNoContent)
	default:
		h.answer(w, replaceAnswer{Member: strconv.FormatUint(member, 10), Members: peerMembers(members)})
	}
}

// ErrNotAsked is returned for a member that does not answer, and for one that knows nothing of such questions.
var ErrNotAsked = errors.New("no answer")

// Replaced is what a member with an empty disk is from now on.
type Replaced struct {
	Cluster, Member uint64
	Members         []state.Member
}

// Replace asks a running member whether the cluster has met this one before, which has an empty disk, and takes it in anew. Nil: it has not
// met it. An error other than ErrNotAsked is a refusal that may pass.
func (d Dialer) Replace(ctx context.Context, u url.URL, name string, peerURLs []string) (*Replaced, error) {
	ctx, cancel := context.WithTimeout(ctx, replaceTime)
	defer cancel()
	resp, err := d.ask(ctx, replaceDialTime, u, http.MethodPost, replacePath, replaceRequest{Name: name, PeerURLs: peerURLs})
	if err != nil {
		return nil, ErrNotAsked
	}
	defer resp.Body.Close()
	switch resp.StatusCode {
	case http.StatusOK:
	case http.StatusNoContent:
		return nil, nil
	case http.StatusServiceUnavailable:
		text, _ := io.ReadAll(io.LimitReader(resp.Body, 4<<10))
		return nil, fmt.Errorf("%s: %s", u.String(), text)
	default: // a former release, or one that this member proves nothing to
		return nil, ErrNotAsked
	}
	r := new(Replaced)
	data, err := io.ReadAll(io.LimitReader(resp.Body, 1<<20))
	if err == nil {
		r.Member, r.Members, err = decodeReplaceAnswer(data)
	}
	if err == nil {
		r.Cluster, err = clusterOf(resp)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: its answer: %w", u.String(), err)
	}
	return r, nil
}
