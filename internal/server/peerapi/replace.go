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

	replaceDialTime = time.Second // short, since peers are often not running yet at a first start
	replaceTime     = 10 * time.Second
	maxReplaceBody  = 64 << 10
	maxAddresses    = 16
)

// replaceRequest is sent by a member with an empty disk.
type replaceRequest struct {
	Name     string   `json:"name"`
	PeerURLs []string `json:"peerURLs"`
}

// replaceAnswer contains the member's new ID and the member list.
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
		err = errors.New("the member list does not contain the new member")
	}
	return member, members, err
}

// serveReplace handles a member that starts with an empty directory. Status 204 means that the
// cluster has not seen the member before, so the member should start as configured. Status 503
// means that the member should retry later.
func (h *handler) serveReplace(w http.ResponseWriter, r *http.Request) {
	who := authn.PrincipalFromContext(r.Context())
	if _, proven := who.Certificate(); !proven { // plaintext and auto-TLS connections do not prove an identity
		http.Error(w, "this endpoint requires a peer certificate", http.StatusForbidden)
		return
	}
	data, err := io.ReadAll(io.LimitReader(r.Body, maxReplaceBody))
	if err != nil {
		return // the connection was closed
	}
	q, err := decodeReplaceRequest(data)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	member, members, err := h.source.Replace(r.Context(), who, q.Name, q.PeerURLs)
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

// ErrNoResponse is returned if the peer does not respond or does not support the request.
var ErrNoResponse = errors.New("no response")

// Replaced is the new identity of a readmitted member.
type Replaced struct {
	Cluster, Member uint64
	Members         []state.Member
}

// Replace asks a running member to readmit this member, which has an empty disk. Replace returns
// nil if the cluster has not seen this member before. Any error other than ErrNoResponse is a
// rejection that may be temporary.
func (d Dialer) Replace(ctx context.Context, u url.URL, name string, peerURLs []string) (*Replaced, error) {
	ctx, cancel := context.WithTimeout(ctx, replaceTime)
	defer cancel()
	resp, err := d.ask(ctx, replaceDialTime, u, http.MethodPost, replacePath, replaceRequest{Name: name, PeerURLs: peerURLs})
	if err != nil {
		return nil, ErrNoResponse
	}
	defer resp.Body.Close()
	switch resp.StatusCode {
	case http.StatusOK:
	case http.StatusNoContent:
		return nil, nil
	case http.StatusServiceUnavailable:
		text, _ := io.ReadAll(io.LimitReader(resp.Body, 4<<10))
		return nil, fmt.Errorf("%s: %s", u.String(), text)
	default: // an earlier release, or a peer that cannot authenticate this member
		return nil, ErrNoResponse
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
		return nil, fmt.Errorf("%s: cannot decode its answer: %w", u.String(), err)
	}
	return r, nil
}
