package adminapi

import (
	"encoding/hex"
	"fmt"
	"net/http"
	"strconv"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

// spaceNames returns the names that requests and responses use for the key spaces.
func spaceNames() map[mvcc.SpaceID]string {
	return map[mvcc.SpaceID]string{
		mvcc.SpaceEtcd: "etcd", mvcc.SpaceConsulKV: "consul-kv", mvcc.SpaceCatalog: "catalog", mvcc.SpaceCA: "ca", mvcc.SpaceSystem: "system",
	}
}

// serveHashes returns this member's checksums at the revisions given in the query, such as
// ?catalog=7.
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
			writeFault(w, pkitypes.ErrBadRequest.WithHint("%s=%q is not a revision", name, text))
			return
		}
		at[id] = rev
		query.Del(name)
	}
	for name := range query {
		writeFault(w, pkitypes.ErrBadRequest.WithHint("unknown key space %q", name))
		return
	}
	h, err := a.o.Core.Checksums.Hashes(r.Context(), a.o.Principal(r.Context()), at)
	answer := admintypes.HashesAnswer{Member: fmt.Sprintf("%x", h.Header.Member), Applied: h.Applied, All: hex.EncodeToString(h.All[:])}
	for i, s := range h.Spaces {
		answer.Spaces = append(answer.Spaces, admintypes.SpaceHash{
			Space: names[mvcc.Spaces()[i]], Revision: s.Header.Revision, CompactRevision: s.CompactRevision, HashRevision: s.HashRevision, Hash: fmt.Sprintf("%08x", s.Hash),
		})
	}
	answerJSON(w, answer, err)
}
