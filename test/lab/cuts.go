package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// apart returns the directions between two groups of members.
func apart(a, b []*member) (cuts []direction) {
	for _, x := range a {
		for _, y := range b {
			cuts = append(cuts, direction{x.slot, y.slot}, direction{y.slot, x.slot})
		}
	}
	return cuts
}

// shuffled returns all members in random order, with the leader first if it is to be.
func (i *incident) shuffled() []*member {
	all := i.c.all()
	i.rng.Shuffle(len(all), func(a, b int) { all[a], all[b] = all[b], all[a] })
	return all
}

// cutFor cuts for as long as the fault lasts.
func (i *incident) cutFor(ctx context.Context, cuts []direction) error {
	err := i.c.net.cut(cuts...)
	wait(ctx, i.length)
	return errors.Join(err, i.c.net.cut())
}

func (i *incident) cutHalves(ctx context.Context) error {
	all := i.shuffled()
	half := len(all) / 2
	i.note("%s | %s", names(all[:half]), names(all[half:]))
	return i.cutFor(ctx, apart(all[:half], all[half:]))
}

func (i *incident) cutLeader(ctx context.Context) error {
	leads := i.c.leader(ctx)
	if leads == nil {
		leads = i.shuffled()[0]
	}
	i.note("%s", leads.Name)
	measure := i.length >= shortestFreeze && i.measurable(ctx, []*member{leads})
	err := i.c.net.cut(i.alone(leads)...)
	if measure && err == nil {
		i.rec.leaderFailed(ctx, isolated, i.l.tape.now(), leads)
	}
	wait(ctx, i.length)
	return errors.Join(err, i.c.net.cut())
}

// alone cuts a member off from all others.
func (i *incident) alone(m *member) (cuts []direction) {
	for _, other := range i.c.all() {
		if other != m {
			cuts = append(cuts, apart([]*member{m}, []*member{other})...)
		}
	}
	return cuts
}

func (i *incident) cutRing(ctx context.Context) error {
	all := i.shuffled()
	i.note("%s", names(all))
	return i.cutFor(ctx, ring(all))
}

// ring leaves each member its neighbours in this order.
func ring(all []*member) (cuts []direction) {
	for a := range all {
		for b := range all {
			if gap := (a - b + len(all)) % len(all); gap > 1 && gap < len(all)-1 {
				cuts = append(cuts, direction{all[a].slot, all[b].slot})
			}
		}
	}
	return cuts
}

func (i *incident) cutBridge(ctx context.Context) error {
	all := i.shuffled()
	half := (len(all) - 1) / 2
	i.note("%s | %s, and %s hears both", names(all[1:1+half]), names(all[1+half:]), all[0].Name)
	return i.cutFor(ctx, apart(all[1:1+half], all[1+half:]))
}

func (i *incident) cutOneWay(ctx context.Context) error {
	return i.cutFor(ctx, i.oneWay())
}

func (i *incident) oneWay() (cuts []direction) {
	all := i.shuffled()
	deaf := i.rng.IntN(2) == 0
	for _, other := range all[1:] {
		d := direction{all[0].slot, other.slot}
		if deaf {
			d = direction{other.slot, all[0].slot}
		}
		cuts = append(cuts, d)
	}
	i.note("%s is %s", all[0].Name, map[bool]string{true: "deaf", false: "mute"}[deaf])
	return cuts
}

func (i *incident) cutFlapping(ctx context.Context) error {
	var err error
	end := time.Now().Add(i.length)
	for times := 0; time.Now().Before(end) && ctx.Err() == nil; times++ {
		all := i.shuffled()
		cuts := apart(all[:len(all)/2], all[len(all)/2:])
		switch i.rng.IntN(3) {
		case 0:
			cuts = i.oneWay()
		case 1:
			if leads := i.c.leader(ctx); leads != nil {
				cuts = i.alone(leads)
			}
		}
		err = errors.Join(err, i.c.net.cut(cuts...))
		wait(ctx, 100*time.Millisecond+time.Duration(i.rng.Int64N(int64(1900*time.Millisecond))))
		err = errors.Join(err, i.c.net.cut())
		wait(ctx, 100*time.Millisecond+time.Duration(i.rng.Int64N(int64(900*time.Millisecond))))
	}
	return err
}

// cutAnswers drops only answers: requests of clients are processed, but the clients do not get the result.
func (i *incident) cutAnswers(ctx context.Context) error {
	m := i.shuffled()[0]
	i.note("%s", m.Name)
	return i.cutFor(ctx, []direction{{m.slot, host}})
}

func (i *incident) slowLinks(ctx context.Context) error {
	l := link{Delay: 20*time.Millisecond + time.Duration(i.rng.Int64N(int64(280*time.Millisecond)))}
	l.Jitter = l.Delay / time.Duration(2+i.rng.IntN(8))
	i.note("%v and up to %v more", l.Delay.Round(time.Millisecond), l.Jitter.Round(time.Millisecond))
	all := i.c.all()
	var ways []direction
	for _, a := range all {
		for _, b := range all {
			if a != b {
				ways = append(ways, direction{a.slot, b.slot})
			}
		}
	}
	return i.slowFor(ctx, ways, l)
}

func (i *incident) lossyLinks(ctx context.Context) error {
	m := i.shuffled()[0]
	l := link{Delay: time.Duration(i.rng.Int64N(int64(20 * time.Millisecond))), Jitter: 5 * time.Millisecond, Loss: 0.05 + 0.25*i.rng.Float64(), Duplicate: 0.1}
	i.note("%s loses %.0f %%", m.Name, 100*l.Loss)
	return i.slowFor(ctx, i.alone(m), l)
}

func (i *incident) slowFor(ctx context.Context, ways []direction, l link) error {
	var err error
	for _, d := range ways {
		err = errors.Join(err, i.c.net.slow.set(d, l))
	}
	wait(ctx, i.length)
	for _, d := range ways {
		err = errors.Join(err, i.c.net.slow.heal(d))
	}
	return err
}

func (i *incident) narrowLink(ctx context.Context) error {
	if !i.c.net.narrow {
		i.missed = true
		i.note("this kernel has no tbf: left out")
		return nil
	}
	m := i.shuffled()[0]
	i.note("%s", m.Name)
	err := i.c.net.setNarrow(m.slot, "256kbit")
	wait(ctx, i.length)
	return errors.Join(err, i.c.net.setNarrow(m.slot, ""))
}

// replace lets a new member join and takes an old one out. What does not come to its end, because something else breaks in the
// middle of it, is brought to one.
func (i *incident) replace(ctx context.Context) error {
	leaves := i.claim(1)
	defer i.release(leaves)
	if len(leaves) == 0 {
		return nil
	}
	size := len(i.c.all())
	slot := i.c.freeSlot()
	m, err := i.c.make(slot)
	if err != nil {
		return err
	}
	if err := i.c.kind.add(ctx, i.c, m); err != nil {
		i.note("%s did not get in: %.200v", m.Name, err)
	} else {
		i.note("%s joined", m.Name)
		wait(ctx, i.length)
		call, done := context.WithTimeout(ctx, 10*time.Second)
		err := i.c.remove(call, leaves[0])
		done()
		i.note("%s leaves%s", leaves[0].Name, map[bool]string{true: " later"}[err != nil])
	}
	err = i.c.reconcile(ctx, size)
	if !slices.Contains(i.c.all(), leaves[0]) {
		i.replaced.Add(1)
	}
	return err
}

// reconcile makes the cluster's member list and the laboratory's the same, with so many members.
func (c *cluster) reconcile(ctx context.Context, size int) error {
	return testkit.PollSlowly(ctx, 2*time.Minute, func() error {
		asked, members, err := c.list(ctx, nil)
		if err != nil {
			return err
		}
		listed, known := map[string]uint64{}, map[string]*member{}
		for _, x := range members {
			listed[x.Name] = x.ID // a member that never started has no name
		}
		for _, m := range c.all() {
			known[m.Name] = m
		}
		if again, err := c.settle(ctx, asked, listed, known, size); again || err != nil {
			return errors.Join(fmt.Errorf("the cluster has the members %v, want %d known members", listed, size), err)
		}
		return nil
	})
}

// settle takes one step of reconcile and reports whether there was one to take.
func (c *cluster) settle(ctx context.Context, asked *member, listed map[string]uint64, known map[string]*member, size int) (again bool, err error) {
	cl, err := c.client(asked.slot)
	if err != nil {
		return false, err
	}
	call, done := context.WithTimeout(ctx, 10*time.Second)
	defer done()
	for name, id := range listed {
		if known[name] == nil {
			_, err := cl.MemberRemove(call, id)
			return true, err
		}
	}
	for name, m := range known {
		if _, ok := listed[name]; !ok {
			return true, c.discard(m)
		}
	}
	switch {
	case len(known) > size:
		for _, m := range known {
			if m != asked {
				m.id = listed[m.Name]
				return true, c.remove(call, m)
			}
		}
	case len(known) < size:
		m, err := c.make(c.freeSlot())
		if err != nil {
			return false, err
		}
		return true, c.kind.add(ctx, c, m)
	}
	return false, nil
}
