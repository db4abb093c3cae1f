package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/testutil/record"
)

// With -sites, the slots are dealt out to the sites in turn, and packets between sites take half the
// round trip. A client is always in the site of the member that it uses.

func (o options) site(slot int) int { return slot % max(o.sites, 1) }

// separateSites delays the packets between sites for the whole run.
func (o options) separateSites(n *network) (err error) {
	for from := range n.slots {
		for to := range n.slots {
			if o.site(from) != o.site(to) {
				err = errors.Join(err, n.slow.separate(direction{from, to}, o.roundTrip/2))
			}
		}
	}
	return err
}

func (i *incident) loseLeaderSite(ctx context.Context) error { return i.loseSite(ctx, true) }
func (i *incident) loseOtherSite(ctx context.Context) error  { return i.loseSite(ctx, false) }

// loseSite cuts a site off, so that the other sites hear nothing from it, not even a refusal. The site's
// members are killed and restarted before it returns. Their disks lose nothing, because etcd does
// not restart if powerfs drops the directory entries that it has never synced.
func (i *incident) loseSite(ctx context.Context, ofLeader bool) error {
	o, leader := i.lab.o, i.c.leader(ctx)
	if o.sites < 2 {
		return errors.New("this fault needs -sites")
	}
	measure := ofLeader && i.c.well(ctx, leader)
	if leader == nil {
		leader = i.shuffled()[0]
	}
	site := o.site(leader.slot)
	if !ofLeader {
		site = (site + 1 + i.rng.IntN(o.sites-1)) % o.sites
	}
	lost := slices.DeleteFunc(i.c.all(), func(m *member) bool { return o.site(m.slot) != site })
	others := slices.DeleteFunc(i.c.all(), func(m *member) bool { return o.site(m.slot) == site })
	err := i.c.net.cut(apart(lost, others)...)
	if measure && err == nil {
		i.rec.leaderFailed(ctx, isolated, i.l.tape.now(), leader)
	}
	wait(ctx, i.length)
	i.length = 0
	return errors.Join(err, i.kill(ctx, i.claim(len(lost), lost...), ""), i.c.net.cut())
}

// latency describes one kind of request to a cluster without load or faults.
type latency struct {
	Request string  `json:"request"`
	Seconds outages `json:"seconds"`
}

func (l latency) String() string {
	return fmt.Sprintf("%.0f ms (p99 %.0f ms)", 1000*l.Seconds.percentile(50), 1000*l.Seconds.percentile(99))
}

// measureLatency sends puts and linearizable reads one at a time, to the leader and to a member in
// another site.
func (lab *laboratory) measureLatency(ctx context.Context) error {
	leader := lab.c.leader(ctx)
	if leader == nil {
		return errors.New("there is no leader")
	}
	all := lab.c.all()
	remote := all[slices.IndexFunc(all, func(m *member) bool { return lab.o.site(m.slot) != lab.o.site(leader.slot) })]
	for _, request := range []struct {
		name  string
		to    *member
		write bool
	}{
		{"Put to the leader", leader, true}, {"Put in another site", remote, true},
		{"Linearizable read from the leader", leader, false}, {"Linearizable read in another site", remote, false},
	} {
		client, err := lab.c.client(request.to.slot)
		l := latency{Request: request.name}
		for err == nil && len(l.Seconds) < lab.o.latencySamples {
			call, cancel := context.WithTimeout(ctx, opTimeout)
			began := time.Now()
			if request.write {
				_, err = client.Put(call, "latency", "value")
			} else {
				_, err = client.Get(call, "latency")
			}
			l.Seconds = append(l.Seconds, time.Since(began).Seconds())
			cancel()
		}
		if err != nil {
			return fmt.Errorf("%s: %w", request.name, err)
		}
		slices.Sort(l.Seconds)
		lab.result.Latency = append(lab.result.Latency, l)
	}
	if lab.c.leader(ctx) != leader {
		return errors.New("the leader has changed without a fault")
	}
	return nil
}

// printSites writes the figures of a run with sites.
func (r *result) printSites(w io.Writer) {
	for _, l := range r.Latency {
		fmt.Fprintf(w, "  latency        %s: %v\n", l.Request, l)
	}
	fmt.Fprintf(w, "  recovery       isolated leader: %v\n", r.Isolated)
}

// siteFigures reports a run with sites for the reliability page, and its comparison with etcd for the
// tuning page.
func siteFigures(t record.Logger, results []result) {
	r := results[0]
	if r.Server != "holdfast" || r.bad() || len(r.Isolated) == 0 {
		return
	}
	record.Target(t, "site-loss", r.Isolated.percentile(100) <= longestIsolation,
		"There was no violation in %d losses of a site. When the leader was cut off, writes resumed after %v.", r.Faults["site-leader"]+r.Faults["site-other"], r.Isolated)
	if len(results) != 2 || results[1].Server != "etcd" {
		return
	}
	for i, l := range r.Latency {
		record.Row(t, "sites", "%s | %v | %v", l.Request, l, results[1].Latency[i])
	}
	record.Row(t, "sites", "Pause in writes after the leader is cut off | %v | %v", r.Isolated, results[1].Isolated)
}
