package adminapi

import (
	"context"
	"encoding/hex"
	"fmt"
	"net/http"
	"net/url"
	"strconv"

	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

// HashesAnswer contains a member's checksums over its whole state, to compare them with those of another member.
type HashesAnswer struct {
	Member  string      `json:"member"`
	Applied uint64      `json:"applied"` // log index of All; 0: All cannot be compared
	All     string      `json:"all"`     // over users, roles, members, alarms and every space
	Spaces  []SpaceHash `json:"spaces"`
}

// SpaceHash is the checksum of everything that can be read in a space at HashRevision.
type SpaceHash struct {
	Space           string `json:"space"`
	Revision        int64  `json:"revision"`
	CompactRevision int64  `json:"compactRevision"`
	HashRevision    int64  `json:"hashRevision"`
	Hash            string `json:"hash"`
}

// spaceNames returns the names of the spaces in requests and answers.
func spaceNames() map[mvcc.SpaceID]string {
	return map[mvcc.SpaceID]string{
		mvcc.SpaceEtcd: "etcd", mvcc.SpaceConsulKV: "consul-kv", mvcc.SpaceCatalog: "catalog", mvcc.SpaceCA: "ca", mvcc.SpaceSystem: "system",
	}
}

// serveHashes answers with the checksums of this member, at the revisions in the query, such as ?catalog=7.
func (a *API) serveHashes(w http.ResponseWriter, r *http.Request) {
	names := spaceNames()
	at := map[mvcc.SpaceID]int64{}
	query := r.URL.Query()
	for id, name := range names {
		text := query.Get(name)
		if text == "" {
			continue
		}
		rev, err := strconv.ParseInt(text, 10, 64)
		if err != nil || rev < 1 {
			writeFault(w, authority.ErrBadRequest.WithHint("%s=%q is not a revision", name, text))
			return
		}
		at[id] = rev
		query.Del(name)
	}
	for name := range query {
		writeFault(w, authority.ErrBadRequest.WithHint("there is no space %q", name))
		return
	}
	h, err := a.o.Core.Checksums.Hashes(r.Context(), a.o.Principal(r.Context()), at)
	answer := HashesAnswer{Member: fmt.Sprintf("%x", h.Header.Member), Applied: h.Applied, All: hex.EncodeToString(h.All[:])}
	for i, s := range h.Spaces {
		answer.Spaces = append(answer.Spaces, SpaceHash{
			Space: names[mvcc.Spaces()[i]], Revision: s.Header.Revision, CompactRevision: s.CompactRevision, HashRevision: s.HashRevision, Hash: fmt.Sprintf("%08x", s.Hash),
		})
	}
	answerJSON(w, answer, err)
}

// Hashes calls every endpoint, because no member can answer for another. at has the revision for each space to compare; the default is the
// newest.
func (c *Client) Hashes(ctx context.Context, at url.Values) ([]HashesAnswer, error) {
	all, path := make([]HashesAnswer, len(c.o.Endpoints)), "hashes"
	if len(at) > 0 {
		path += "?" + at.Encode()
	}
	for i, e := range c.o.Endpoints {
		if err := c.try(ctx, e, newClientRequest(path, nil, &all[i])); err != nil {
			return nil, advise(path, unanswered{{e, adviseRefused(err)}})
		}
		if len(all[i].Spaces) != len(all[0].Spaces) {
			return nil, fmt.Errorf("%s has other spaces than %s", e, c.o.Endpoints[0])
		}
	}
	return all, nil
}
