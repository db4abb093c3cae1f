package gossipkeys

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// Moment orders enrollments and revocations. It has two parts, because clocks can be wrong and a
// restore can lower revisions. A part that is unknown is zero.
type Moment struct {
	Time     int64 `json:"time,omitempty"` // Unix milliseconds
	Revision int64 `json:"revision,omitempty"`
}

// mayFollow reports whether m is later than o in either part.
func (m Moment) mayFollow(o Moment) bool { return m.Time > o.Time || m.Revision > o.Revision }

// Latest returns the earliest Moment that neither m nor o follows.
func (m Moment) Latest(o Moment) Moment {
	return Moment{max(m.Time, o.Time), max(m.Revision, o.Revision)}
}

// Host describes the certificates that the cluster has issued for one node name.
type Host struct {
	Valid    bool   // one of the certificates is valid
	Enrolled Moment // the latest enrollment; a renewal is not an enrollment
	Revoked  Moment // the latest revocation, or zero
	// Unclaimed means that the last agent with this name used a certificate that is now revoked. The
	// name then stands for that host, even if another certificate has been issued.
	Unclaimed bool
}

// Hosts maps node names to their certificates.
type Hosts map[string]Host

func (hs Hosts) revoked(name string) bool {
	h := hs[name]
	return h.Unclaimed || !h.Valid && h.Revoked != Moment{}
}

func (hs Hosts) lastRevocation() (last Moment) {
	for _, h := range hs {
		last = last.Latest(h.Revoked)
	}
	return last
}

// knowing returns the hosts that were revoked after one of the keys was added.
func (hs Hosts) knowing(keys ...key) (names []string) {
	for name, h := range hs {
		if slices.ContainsFunc(keys, func(k key) bool { return h.Revoked.mayFollow(k.After) }) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// enrolledSince returns the hosts that enrolled after one of the named hosts was revoked. A revoked
// host may have returned under such a name.
func (hs Hosts) enrolledSince(revoked []string) (names []string) {
	for name, h := range hs {
		if h.Valid && slices.ContainsFunc(revoked, func(r string) bool { return h.Enrolled.mayFollow(hs[r].Revoked) }) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// list formats names or problems for a hint, whose length is limited. Any holder of a gossip key
// can choose a node name, so the items are escaped.
func list(items []string) string {
	const maxBytes = 2048
	var out strings.Builder
	for i, item := range items {
		if i > 0 {
			out.WriteString(", ")
		}
		quoted := strconv.Quote(item)
		if out.Len()+len(quoted) > maxBytes {
			fmt.Fprintf(&out, "and %d more", len(items)-i)
			break
		}
		out.WriteString(quoted[1 : len(quoted)-1])
	}
	return out.String()
}
