package peerapi

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/server/membership"
	"holdfast.dev/holdfast/internal/store/state"
)

const (
	peerStatusPath    = "/holdfast/v1/standing"
	peerStatusTimeout = 3 * time.Second
	maxAnswer         = 1 << 20
)

// MemberList is a list of members that uses the JSON format of GET /members.
type MemberList []state.Member

// MarshalJSON implements json.Marshaler.
func (l MemberList) MarshalJSON() ([]byte, error) { return json.Marshal(peerMembers(l)) }

// UnmarshalJSON implements json.Unmarshaler.
func (l *MemberList) UnmarshalJSON(data []byte) (err error) {
	*l, err = decodeMembers(bytes.NewReader(data))
	return err
}

// Offer describes the etcd data directory of a member that is waiting for its peers.
type Offer struct {
	Cluster   uint64     `json:"cluster,string"` // as in etcd's files
	Member    uint64     `json:"member,string"`
	Members   MemberList `json:"members"`
	Restored  bool       `json:"restored,omitempty"`  // written by `etcdutl snapshot restore`, and not used since
	Applied   uint64     `json:"applied"`             // index in etcd's log
	Unapplied uint64     `json:"unapplied,omitempty"` // index of the newest write that is only in etcd's log
	Revision  int64      `json:"revision"`
	Digest    string     `json:"digest"` // equal digests imply equal states
	// Former is the cluster whose data the member will set aside, or 0.
	Former uint64 `json:"former,omitempty,string"`
	// Term, Last and Commit are the highest term, index and committed index in etcd's log. Earlier
	// releases omit them.
	Term   uint64 `json:"term,omitempty"`
	Last   uint64 `json:"last,omitempty"`
	Commit uint64 `json:"commit,omitempty"`
	// Level is the highest feature level at which the member can import together with other members.
	// Earlier releases omit it, and import at state.StaticLevel.
	Level uint32 `json:"level,omitempty"`

	Corrupt   bool `json:"corrupt,omitempty"` // etcd's CORRUPT alarm is raised
	Alone     bool `json:"alone,omitempty"`   // the member will start a single-member cluster
	FromFlags bool `json:"-"`                 // Members comes from the server's flags, not from etcd's files
}

// largeRowsTag precedes the digest of a seed that is imported at state.LargeValueLevel. An earlier
// release would ignore a separate field, and create a different state. With the tag, it finds that its
// data is not the seed's, and it also passes the tag on to other members.
const largeRowsTag = "9:"

// WithLargeRows returns o as the seed of an import at state.LargeValueLevel.
func (o *Offer) WithLargeRows() *Offer {
	seed := *o
	seed.Digest = largeRowsTag + o.Digest
	return &seed
}

// LargeRows reports whether o is a result of WithLargeRows.
func (o *Offer) LargeRows() bool { return strings.HasPrefix(o.Digest, largeRowsTag) }

// SameData reports whether o describes the same etcd data as another offer or seed.
func (o *Offer) SameData(other *Offer) bool {
	return strings.TrimPrefix(o.Digest, largeRowsTag) == strings.TrimPrefix(other.Digest, largeRowsTag)
}

// Origin identifies the etcd data directory that a cluster was created from.
type Origin struct {
	Cluster uint64 `json:"cluster,string"`
	Seed    Offer  `json:"seed"`
	// Replaced is the cluster whose data this member set aside for the import, or 0.
	Replaced uint64 `json:"replaced,omitempty,string"`
	// Index and Term are the position at which the cluster continues etcd's log. Both are 0 after a
	// restore, or if an earlier release took part in the import.
	Index uint64 `json:"index,omitempty"`
	Term  uint64 `json:"term,omitempty"`
	// Time is when this member imported the data. Earlier releases omit it.
	Time time.Time `json:"time,omitzero"`
}

// PeerStatus describes the process at a peer URL, which is either a member waiting with an Offer, a
// running member of Cluster, or etcd.
type PeerStatus struct {
	Offer *Offer `json:"offer,omitempty"`

	Cluster uint64     `json:"cluster,omitempty,string"`
	Members MemberList `json:"members,omitempty"`
	Met     []uint64   `json:"met,omitempty"`     // members that have run with a data directory
	Removed []uint64   `json:"removed,omitempty"` // according to this member's applied state
	Origin  *Origin    `json:"origin,omitempty"`

	Etcd bool `json:"-"`
}

// PeerStatuses queries all URLs concurrently. Each URL appears either in answers or, with its error,
// in failures.
func (d Dialer) PeerStatuses(ctx context.Context, urls []string) (answers map[string]*PeerStatus, failures map[string]error) {
	ctx, cancel := wait.WithTimeout(ctx, peerStatusTimeout, urls...)
	defer cancel()
	return membership.Survey(urls, func(u string) (*PeerStatus, error) { return d.peerStatus(ctx, u) })
}

func (d Dialer) peerStatus(ctx context.Context, rawURL string) (*PeerStatus, error) {
	u, err := url.Parse(rawURL)
	if err != nil {
		return nil, err
	}
	resp, err := d.ask(ctx, replaceDialTime, *u, http.MethodGet, peerStatusPath, nil)
	if wrapped := (*url.Error)(nil); errors.As(err, &wrapped) {
		err = wrapped.Err // drop the wrapper, whose URL is not the configured URL
	}
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	switch resp.StatusCode {
	case http.StatusOK:
		data, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswer))
		if err != nil {
			return nil, err
		}
		return decodePeerStatus(data)
	case http.StatusNotFound: // etcd, or an earlier release
		cluster, members, err := d.Members(ctx, *u)
		if errors.Is(err, ErrEtcd) {
			return &PeerStatus{Etcd: true}, nil
		}
		return &PeerStatus{Cluster: cluster, Members: members}, err
	}
	return nil, fmt.Errorf("the peer returned %s", resp.Status)
}

func decodePeerStatus(data []byte) (*PeerStatus, error) {
	s := new(PeerStatus)
	if err := json.Unmarshal(data, s); err != nil {
		return nil, fmt.Errorf("cannot decode its answer: %w", err)
	}
	if (s.Offer == nil) == (s.Cluster == 0) {
		return nil, errors.New("its answer describes neither a waiting member nor a running member")
	}
	return s, nil
}
