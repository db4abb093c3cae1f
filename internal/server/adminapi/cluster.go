package adminapi

import (
	"encoding/hex"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

func serveCluster(m *mux) {
	serve(m, api.Status, func(c *call, _ api.None) (admintypes.Status, error) {
		return deref(c.Status(c.ctx, c.who))
	})
	serve(m, api.ShowUpgrade, func(c *call, _ api.None) (admintypes.UpgradeStatus, error) {
		s, err := c.Core.Status(c.ctx, c.who)
		return admintypes.UpgradeStatus{FeatureLevel: s.FeatureLevel, Upgrade: DescribeUpgrade(s.Upgrade)}, err
	})
	serve(m, api.FinishUpgrade, func(c *call, _ api.None) (admintypes.UpgradeStatus, error) {
		level, err := c.Core.Levels.FinishUpgrade(c.ctx, c.who)
		return admintypes.UpgradeStatus{FeatureLevel: level}, err
	})
	serve(m, api.SetReadOnly, func(c *call, change admintypes.ReadOnlyChange) (admintypes.ReadOnlyAnswer, error) {
		return c.SetReadOnly(c.ctx, c.who, change)
	})
	serve(m, api.WatchRelative, func(c *call, r admintypes.Relative) (api.Empty, error) {
		return api.Empty{}, c.WatchRelative(c.ctx, c.who, r.Name)
	})
	serve(m, api.Hashes, (*call).hashes)
	serve(m, api.CreateJoinToken, (*call).createJoinToken)
	serve(m, api.RotateJoinSecret, func(c *call, b pkitypes.NewJoinSecret) (pkitypes.JoinSecretRotation, error) {
		return c.Authority.Joining.RotateSecret(c.ctx, c.who, b.ID)
	})
	serve(m, api.ReadmitMember, func(c *call, b pkitypes.Readmission) (pkitypes.Readmitted, error) {
		changed, err := c.Authority.Joining.Readmit(c.ctx, c.who, b.Name)
		return pkitypes.Readmitted{Name: b.Name, Changed: changed}, err
	})
	serve(m, api.JoinCluster, (*call).joinCluster)
}

func (c *call) createJoinToken(req admintypes.TokenRequest) (admintypes.TokenAnswer, error) {
	life := authority.TokenLifetime
	if req.TTL != 0 {
		life = time.Duration(req.TTL) * time.Second
	}
	token, err := c.Authority.Joining.CreateToken(c.ctx, c.who, life)
	if err != nil {
		return admintypes.TokenAnswer{}, err
	}
	answer := admintypes.TokenAnswer{Token: token.Text(), Expires: c.Now().Add(life), Silent: map[string]string{}}
	for _, m := range c.Core.Membership.Disconnected() {
		if m.Name != "" {
			answer.Silent[fmt.Sprintf("%016x", m.ID)] = m.Name
		}
	}
	return answer, nil
}

func (c *call) joinCluster(req admintypes.JoinClusterRequest) (admintypes.JoinedAnswer, error) {
	c.answered = true
	return admintypes.JoinedAnswer{}, c.Join(c.ctx, c.who, req.Token, func(answer admintypes.JoinedAnswer) {
		data, err := json.Marshal(answer)
		if err != nil {
			writeFault(c.w, err)
			return
		}
		// The member is about to close its connections, so send the complete response now.
		c.w.Header().Set("Content-Type", "application/json")
		c.w.Header().Set("Content-Length", strconv.Itoa(len(data)))
		c.w.Write(data)
		if err := http.NewResponseController(c.w).Flush(); err != nil {
			c.Log.Warn("failed to send the join response", "error", err)
		}
	})
}

// DescribeUpgrade converts u to its API representation. DescribeUpgrade returns nil if no upgrade
// is in progress.
func DescribeUpgrade(u core.Upgrade) *admintypes.UpgradeInfo {
	if u.Until.IsZero() && len(u.Waiting) == 0 {
		return nil
	}
	i := &admintypes.UpgradeInfo{Level: u.Level}
	if !u.Until.IsZero() {
		until := u.Until.UTC()
		i.Until = &until
	}
	for _, m := range u.Waiting {
		i.Waiting, i.Names = append(i.Waiting, fmt.Sprintf("%016x", m.ID)), append(i.Names, m.Name)
	}
	return i
}

// hashes returns this member's checksums at the revisions given in the query, such as
// ?catalog=7.
func (c *call) hashes(query url.Values) (admintypes.HashesAnswer, error) {
	at := map[mvcc.SpaceID]int64{}
	for _, id := range mvcc.Spaces() {
		name := id.Name()
		text := query.Get(name)
		if text == "" {
			continue
		}
		rev, err := strconv.ParseInt(text, 10, 64)
		if err != nil || rev < 1 {
			return admintypes.HashesAnswer{}, pkitypes.ErrBadRequest.WithHint("%s=%q is not a revision", name, text)
		}
		at[id] = rev
		query.Del(name)
	}
	for name := range query {
		return admintypes.HashesAnswer{}, pkitypes.ErrBadRequest.WithHint("unknown key space %q", name)
	}
	h, err := c.Core.Checksums.Hashes(c.ctx, c.who, at)
	answer := admintypes.HashesAnswer{Member: fmt.Sprintf("%x", h.Header.Member), Applied: h.Applied, All: hex.EncodeToString(h.All[:])}
	for i, s := range h.Spaces {
		answer.Spaces = append(answer.Spaces, admintypes.SpaceHash{
			Space: mvcc.Spaces()[i].Name(), Revision: s.Header.Revision, CompactRevision: s.CompactRevision, HashRevision: s.HashRevision, Hash: fmt.Sprintf("%08x", s.Hash),
		})
	}
	return answer, err
}
