package health

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/server/deployment"
	"holdfast.dev/holdfast/internal/store/state"
)

// TestNeeds: the problems that status reports, from the reports of the members.
func TestNeeds(t *testing.T) {
	t.Parallel()
	now := time.Date(2026, 5, 1, 12, 0, 0, 0, time.UTC)
	day := 24 * time.Hour
	heard := now.Add(-8 * time.Second)
	fine := &memberReport{FreeDisk: 10 << 30, Reserve: 1 << 20, Silent: map[string]int64{"2": 8, "3": 8}}
	certificate := func(renews bool, life, left time.Duration) *memberReport {
		r := *fine
		r.Certificates = []admintypes.StatusCertificate{{Side: "client", Use: "server", NotBefore: now.Add(left - life), NotAfter: now.Add(left), RenewsItself: renews}}
		return &r
	}
	cluster := func(change func(s *assessment, r map[string]*memberReport)) (*assessment, map[string]*memberReport) {
		s := &assessment{now: now, remedies: EtcdMode(new(config.Config), nil).remedies}
		s.Status = &admintypes.Status{Member: "1", Leader: "1", Members: []admintypes.StatusMember{
			{ID: "1", Name: "m1", Answers: true, Leader: true}, {ID: "2", Name: "m2", Answers: true, ClientURLs: []string{"https://m2:2379"}}, {ID: "3", Name: "m3", Answers: true},
		}}
		r := map[string]*memberReport{"1": fine, "2": fine, "3": fine}
		change(s, r)
		return s, r
	}
	silent := func(s *assessment, r map[string]*memberReport, members ...int) {
		for _, i := range members {
			s.Members[i].Answers = false
			delete(r, s.Members[i].ID)
		}
	}
	for name, test := range map[string]struct {
		change func(s *assessment, r map[string]*memberReport)
		alarms []state.Alarm
		since  time.Time // without a leader
		quorum string
		want   []string // one for each need, in order; all words of it are in its text or remedy
	}{
		"all is well": {func(*assessment, map[string]*memberReport) {}, nil, time.Time{}, "the cluster tolerates one more failure", nil},
		"a sole member": {func(s *assessment, _ map[string]*memberReport) { s.Members = s.Members[:1] }, nil, time.Time{},
			"a single-member cluster tolerates no failure", nil},
		"one of three is away": {func(s *assessment, r map[string]*memberReport) { silent(s, r, 2) }, nil, time.Time{},
			"one more failure will stop writes", []string{"m3|is unreachable, last seen at 2026-05-01 11:59:52 UTC (8s ago)|one more failure will stop writes|member remove 3"}},
		"lost, where hosts join with a token": {func(s *assessment, r map[string]*memberReport) {
			silent(s, r, 2)
			s.remedies = ServerMode(nil, nil, new(deployment.Host)).remedies
		}, nil, time.Time{},
			"one more failure will stop writes", []string{"m3|is unreachable|holdfast token create|--name m3|replace it"}},
		"lost, where members have certificates": {func(s *assessment, r map[string]*memberReport) {
			silent(s, r, 2)
			c := new(config.Config)
			c.TLS.Peer.CertFile, c.TLS.Peer.KeyFile, c.TLS.Peer.TrustedCAFile = "cert", "key", "ca"
			s.remedies = EtcdMode(c, nil).remedies
		}, nil, time.Time{},
			"one more failure will stop writes", []string{"m3|is unreachable|with the same options and an empty data directory"}},
		"another one takes its place": {func(s *assessment, r map[string]*memberReport) {
			silent(s, r, 2)
			s.Members[2].PeerURLs = []string{state.SuccessorURL(4)}
			s.Members = append(s.Members, admintypes.StatusMember{ID: admintypes.HexID(4), Name: "m4", Learner: true, Answers: true})
		}, nil, time.Time{}, "one more failure will stop writes", []string{"m3|is unreachable|and m4 (0000000000000004) is replacing it|only stopped, start it now"}},
		"never heard of": {func(s *assessment, r map[string]*memberReport) { silent(s, r, 2); clear(r) }, nil, time.Time{},
			"one more failure will stop writes", []string{"m3|is unreachable|no running member has seen it"}},
		"never started": {func(s *assessment, r map[string]*memberReport) {
			silent(s, r, 2)
			s.Members[2].Name, s.Members[2].Learner = "", true
		}, nil, time.Time{}, "one more failure will stop writes", []string{"3 was added but has never started"}},
		"two of five are away": {func(s *assessment, r map[string]*memberReport) {
			s.Members = append(s.Members, admintypes.StatusMember{ID: "4", Name: "m4", Answers: true}, admintypes.StatusMember{ID: "5", Name: "m5"})
			silent(s, r, 2)
		}, nil, time.Time{}, "one more failure will stop writes", []string{"m3|one more failure will stop", "m5"}},
		"no quorum": {func(s *assessment, r map[string]*memberReport) {
			s.Members = append(s.Members, admintypes.StatusMember{ID: "4", Name: "m4"}, admintypes.StatusMember{ID: "5", Name: "m5"})
			s.Leader = ""
			silent(s, r, 2, 3, 4)
		}, nil, heard, "no quorum: 2 of 5 voting members are reachable and 3 are required", []string{"no quorum", "m3", "m4", "m5"}},
		"cut off": {func(s *assessment, r map[string]*memberReport) { s.Leader = ""; silent(s, r, 1, 2) }, nil, heard,
			"no quorum: 1 of 3 voting members is reachable", []string{"m1|cannot reach any other member|isolated|may be out of date|--endpoints https://m2:2379", "m2", "m3"}},
		"no leader": {func(s *assessment, _ map[string]*memberReport) { s.Leader = "" }, nil, now.Add(-time.Minute),
			"the cluster tolerates one more failure", []string{"no leader for 1m0s|3 of 3"}},
		"an election": {func(s *assessment, _ map[string]*memberReport) { s.Leader = "" }, nil, now.Add(-time.Second), "the cluster tolerates one more failure", nil},
		"quota": {func(s *assessment, _ map[string]*memberReport) { s.Quota, s.SizeInUse = 100, 101 }, []state.Alarm{{Member: 1, Kind: state.AlarmNoSpace}}, time.Time{},
			"one more", []string{"NOSPACE|uses 101 B, and its quota is 100 B|top --by prefix|--ignore no-space,store-fills|compact|alarm disarm"}},
		"quota, almost": {func(s *assessment, _ map[string]*memberReport) { s.Quota, s.SizeInUse, s.largest = 100, 90, 20 }, []state.Alarm{{Member: 1, Kind: state.AlarmNoSpace}}, time.Time{},
			"one more", []string{"NOSPACE|uses 90 B|would have exceeded its quota of 100|compact|alarm disarm"}},
		"quota, room again": {func(s *assessment, _ map[string]*memberReport) { s.Quota, s.SizeInUse, s.largest = 100, 50, 20 }, []state.Alarm{{Member: 1, Kind: state.AlarmNoSpace}}, time.Time{},
			"one more", []string{"NOSPACE|alarm disarm"}},
		"full disk": {func(_ *assessment, r map[string]*memberReport) {
			r["0000000000000001"] = &memberReport{FreeDisk: 5, Reserve: 10}
		}, []state.Alarm{{Member: 1, Kind: state.AlarmNoSpace}}, time.Time{}, "one more", []string{"NOSPACE|has 5 B free|clears automatically"}},
		"corrupt": {func(*assessment, map[string]*memberReport) {}, []state.Alarm{{Member: 2, Kind: state.AlarmCorrupt}}, time.Time{},
			"one more", []string{"CORRUPT|differs|member remove 0000000000000002"}},
		"invalid report": {func(s *assessment, r map[string]*memberReport) {
			delete(r, "2")
			s.invalid = map[string]bool{"2": true}
		}, nil, time.Time{},
			"tolerates one more", []string{"m2|invalid report"}},
		"release without reports": {func(_ *assessment, r map[string]*memberReport) { delete(r, "2") }, nil, time.Time{}, "tolerates one more", nil},
		"damage elsewhere": {func(_ *assessment, r map[string]*memberReport) { r["2"] = &memberReport{Damage: 2} }, nil, time.Time{},
			"one more", []string{"corrupt files on m2 (2): 2"}},
		"certificate of files": {func(_ *assessment, r map[string]*memberReport) { r["2"] = certificate(false, 365*day, 20*day) }, nil, time.Time{},
			"one more", []string{"m2|expires on 2026-05-21|files"}},
		"certificate of a day":     {func(_ *assessment, r map[string]*memberReport) { r["2"] = certificate(false, day, day/2) }, nil, time.Time{}, "one more", nil},
		"certificate that renews":  {func(_ *assessment, r map[string]*memberReport) { r["2"] = certificate(true, 30*day, 6*day) }, nil, time.Time{}, "one more", nil},
		"certificate not renewed":  {func(_ *assessment, r map[string]*memberReport) { r["2"] = certificate(true, 30*day, 4*day) }, nil, time.Time{}, "one more", []string{"m2|has not been renewed automatically"}},
		"certificate that expired": {func(_ *assessment, r map[string]*memberReport) { r["2"] = certificate(false, day, -day) }, nil, time.Time{}, "one more", []string{"m2|expired on 2026-04-30"}},
	} {
		assess := func(s *assessment, reports map[string]*memberReport) []admintypes.StatusNeed {
			s.reports, s.own.Alarms, s.leaderless = reports, test.alarms, now.Sub(test.since)
			s.assessMembers()
			return s.Needs
		}
		s, reports := cluster(test.change)
		s.remedies, s.SizeInUse = ConsulMode(nil).remedies, 0
		for _, n := range assess(s, reports) {
			if regexp.MustCompile(`holdfast (ctl|token|debug)|disaster-recovery|[{}]`).MatchString(n.Remedy) {
				t.Errorf("%s: the remedy does not work on a Consul server: %s", name, n.Remedy)
			}
		}
		s, reports = cluster(test.change)
		needs := assess(s, reports)
		if !strings.Contains(s.Quorum.Text, test.quorum) {
			t.Errorf("%s: %q, want %q", name, s.Quorum.Text, test.quorum)
		}
		if len(needs) != len(test.want) {
			t.Errorf("%s: needs %+v, want %d", name, needs, len(test.want))
			continue
		}
		if s.Quorum.CanLose < 0 {
			for i, n := range needs {
				if strings.Contains(n.Remedy, "member remove") || i == 0 && !strings.Contains(n.Remedy, "--force-new-cluster") {
					t.Errorf("%s: the remedy cannot work without a quorum: %s", name, n.Remedy)
				}
			}
		}
		for i, want := range test.want {
			for _, part := range strings.Split(want, "|") {
				if !strings.Contains(needs[i].What+"\n"+needs[i].Remedy, part) {
					t.Errorf("%s: %+v does not say %q", name, needs[i], part)
				}
			}
		}
	}
}

// TestRecoveryAdvice: status asks for a recovery code of a sealing key until a member has one.
func TestRecoveryAdvice(t *testing.T) {
	t.Parallel()
	none, one := &memberReport{}, &memberReport{RecoveryCode: true}
	s := &admintypes.Status{Mode: "server", Members: make([]admintypes.StatusMember, 2)}
	for _, test := range []struct {
		reports map[string]*memberReport
		want    int
	}{
		{map[string]*memberReport{"1": none}, 1},
		{map[string]*memberReport{"1": none, "2": none}, 1},
		{map[string]*memberReport{"1": none, "2": one}, 0},
		{map[string]*memberReport{"1": one}, 0},
	} {
		if got := recoveryAdvice(s, test.reports); len(got) != test.want {
			t.Errorf("%v: %v", test.reports, got)
		}
	}
	s.Mode = "etcd"
	if got := recoveryAdvice(s, map[string]*memberReport{"1": none}); !strings.Contains(got[0].Remedy, "--data-dir") {
		t.Errorf("a member of `holdfast etcd` makes a code only while it does not run: %v", got)
	}
}
