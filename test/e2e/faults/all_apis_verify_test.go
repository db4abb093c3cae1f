package faults

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/x509"
	"encoding/base64"
	"encoding/hex"
	"encoding/pem"
	"fmt"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/record"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// verify holds everything that was acknowledged against what each member has, and members against each other.
func (h *allAPIs) verify(when string) {
	h.T.Helper()
	began := time.Now()
	ctx, cancel := context.WithTimeout(h.T.Context(), 3*time.Minute)
	defer cancel()
	h.settle(ctx)
	for who := range clusterSize {
		for _, l := range h.loads {
			l.verify(h.T, ctx, who)
		}
	}
	var out string
	var err error
	testkit.Until(h.T, "the members are compared at the same entry", func() bool {
		out, err = h.runCommand("debug", "hashes")
		return err != nil || strings.Contains(out, "everything: equal")
	})
	if err != nil || !strings.Contains(out, "everything: equal") {
		h.T.Errorf("%s: members are not shown to be equal: %v\n%s", when, err, out)
	}
	if h.T.Failed() {
		h.T.Fatalf("%s: see above", when)
	}
	h.T.Logf("%s, all is there and equal (looked at for %v):\n%s", when, time.Since(began).Round(time.Millisecond), out)
}

// settle waits until every member answers and the watch and the agents have caught up.
func (h *allAPIs) settle(ctx context.Context) {
	h.T.Helper()
	for who := range clusterSize {
		for _, path := range []string{"/v1/catalog/nodes", "/v1/agent/self"} {
			fixture.AwaitResponse(h.T, h.Members[who], path, fixture.ResponseWith())
		}
	}
	follow, cancel := context.WithCancel(ctx)
	defer cancel()
	var watch sync.WaitGroup
	watch.Go(func() { h.store.follow(follow) })
	testkit.Until(h.T, "the watch has seen every acknowledged transaction", func() bool {
		missing := 0
		keys := h.store.txns.Certain()
		h.store.mu.Lock()
		for key := range keys {
			if h.store.seen[key] == 0 {
				missing++
			}
		}
		h.store.mu.Unlock()
		return missing == 0
	})
	fixture.Wait(follow, time.Second) // what was sent without an answer, and what agents have to put right
	cancel()
	watch.Wait()
}

// away takes a member away, writes on every path, deletes and compacts all that etcd's clients see, and lets it come back.
func (h *allAPIs) away() {
	t := h.T
	t.Helper()
	late := slices.Index(h.Members, h.Leader())
	h.kill(late)
	stays := []int{(late + 1) % clusterSize, (late + 2) % clusterSize}
	h.run()
	for _, l := range h.loads {
		h.progress(l, 10, "with two members")
	}
	h.rest()
	h.bulk(stays)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	cl := h.Dial(stays...)
	_, err := cl.Delete(ctx, "", clientv3.WithPrefix()) // etcdctl del "" --prefix
	testkit.Check(t, err)
	got, err := cl.Get(ctx, "", clientv3.WithPrefix(), clientv3.WithCountOnly())
	testkit.Check(t, err)
	if got.Count != 0 {
		t.Errorf("%d keys are left after everything was deleted", got.Count)
	}
	_, err = cl.Compact(ctx, got.Header.Revision, clientv3.WithCompactPhysical())
	testkit.Check(t, err)
	for _, i := range stays {
		_, err := cl.Defragment(ctx, h.Members[i].URL(clustertest.Client))
		testkit.Check(t, err)
	}
	h.store.emptied(got.Header.Revision)
	for i := range 20 { // something is there that the late member has to read
		testkit.Check(t, h.store.secret(ctx, 1_000_000+i))
	}
	h.start(late)
	h.Members[late].AwaitReady()
	h.Members[late].AwaitLog("installed a snapshot")
	h.verify("after everything of etcd was deleted and compacted, with a member that was away")
	// And through it: a certificate, a registration, a key, a value.
	at := 2_000_000 - 2_000_000%clusterSize + late
	a, d := h.authority, h.discovery
	for what, step := range []func(context.Context, int) error{a.issue, a.enrol, d.pair, d.lock, d.session, a.issue, a.issue, a.revoke} {
		if err := step(ctx, at+12*clusterSize*what); err != nil {
			t.Errorf("step %d through the member that was away: %v", what, err)
		}
	}
	h.verify("after work through the member that was away")
}

// bulk writes more entries than the log keeps for who is away.
func (h *allAPIs) bulk(members []int) {
	h.T.Helper()
	ctx, cancel := context.WithTimeout(h.T.Context(), 2*time.Minute)
	defer cancel()
	var work sync.WaitGroup
	for w := range 4 {
		work.Go(func() {
			cl := h.Dial(members...)
			for i := range 1500 {
				if _, err := cl.Put(ctx, fmt.Sprintf("bulk/%s/%d/%d", h.mark, w, i%100), strings.Repeat("b-"+h.mark, 10)); err != nil {
					h.T.Error(err)
					return
				}
			}
		})
	}
	work.Wait()
}

// killAll kills every member at once.
func (h *allAPIs) killAll() {
	h.T.Helper()
	for i := range clusterSize {
		h.kill(i)
	}
	for i := range clusterSize {
		h.start(i)
	}
	for i := range clusterSize {
		h.Members[i].AwaitReady()
	}
}

// rights asks what must be refused.
func (h *allAPIs) rights() {
	t := h.T
	t.Helper()
	ctx := t.Context()
	conf, _ := h.issueAside("client", "reader-"+h.mark)
	cl, err := clientv3.New(clientv3.Config{Endpoints: h.Endpoints(), TLS: conf, Username: "reader-" + h.mark, Password: "p-" + h.mark, Logger: zap.NewNop(), DialTimeout: 10 * time.Second})
	testkit.Check(t, err)
	defer cl.Close()
	if _, err := cl.Put(ctx, "own/"+h.mark, "v"); err != nil {
		t.Errorf("the user cannot write its own keys: %v", err)
	}
	if _, err := cl.Get(ctx, "own/"+h.mark); err != nil {
		t.Errorf("the user cannot read its own keys: %v", err)
	}
	for what, call := range map[string]func() error{
		"a stranger's key":    func() error { _, err := cl.Get(ctx, "/registry/"); return err },
		"everything":          func() error { _, err := cl.Delete(ctx, "", clientv3.WithPrefix()); return err },
		"a compaction":        func() error { _, err := cl.Compact(ctx, 1); return err },
		"hashes of the store": func() error { _, err := cl.HashKV(ctx, h.Members[0].URL(clustertest.Client), 0); return err },
	} {
		if err := call(); err == nil || !strings.Contains(err.Error(), "permission denied") {
			t.Errorf("%s, as a user with one prefix: got %v, want permission denied", what, err)
		}
	}
	web := &http.Client{Transport: &http.Transport{TLSClientConfig: conf.Clone()}, Timeout: 10 * time.Second}
	defer web.CloseIdleConnections()
	for i := range clusterSize {
		for _, path := range []string{"hashes", "ca/authorities", "encryption/status", "kms/status", "gossip-key"} {
			if _, err := ask(ctx, web, http.MethodGet, h.Members[i].URL(clustertest.Client)+"/holdfast/v1/"+path, nil, nil); err == nil {
				t.Errorf("member %d answers %s to a client", i, path)
			}
		}
		if _, err := ask(ctx, web, http.MethodPut, h.Members[i].URL(clustertest.ConsulHTTP)+"/v1/kv/x", "y", nil); err == nil {
			t.Errorf("member %d lets a client write Consul's keys", i)
		}
	}
	list, err := h.Dial(0).MemberList(ctx)
	testkit.Check(t, err)
	if len(list.Members) != clusterSize {
		t.Errorf("got %d members, want %d", len(list.Members), clusterSize)
	}
	if t.Failed() {
		t.FailNow()
	}
}

// end stops everything as an init system would.
func (h *allAPIs) end() {
	h.T.Helper()
	h.untend()
	for name, p := range map[string]*testkit.Process{"the agent": h.agent, "the plugin": h.plugin, "m0": h.Members[0].Process, "m1": h.Members[1].Process, "m2": h.Members[2].Process} {
		if err := p.Stop(); err != nil {
			h.T.Errorf("%s did not exit cleanly: %v\n%s", name, err, p.Log.Tail())
		}
	}
}

// noteKey notes the forms of a private key that must not be found where everything is sealed.
func (h *allAPIs) noteKey(name string, key any) {
	h.T.Helper()
	k, ok := key.(*ecdsa.PrivateKey)
	if !ok {
		h.T.Fatalf("the key of %s is a %T", name, key)
	}
	scalar, err := k.Bytes()
	testkit.Check(h.T, err)
	der, err := x509.MarshalPKCS8PrivateKey(k)
	testkit.Check(h.T, err)
	text := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})
	h.secrets["private key of "+name], h.secrets["private key of "+name+", DER"] = scalar, der
	h.secrets["private key of "+name+", PEM"] = bytes.Split(text, []byte("\n"))[1]
}

// keyForms are how private keys begin, whoever's they are: nobody outside knows those of authorities.
func keyForms() map[string][]byte {
	unhex := func(s string) []byte { b, _ := hex.DecodeString(s); return b }
	return map[string][]byte{
		"a PEM private key": []byte("PRIVATE KEY-----"), "PKCS #8 of an EC key": unhex("020100301306072a8648ce3d0201"), "an EC key of P-256 (SEC 1)": unhex("30770201010420"),
		"PKCS #8 of an RSA key": unhex("020100300d06092a864886f70d010101050004"), "PKCS #8 of an Ed25519 key": unhex("302e020100300506032b657004220420"),
	}
}

// wireControl names the one needle that is sent in the clear, by the test itself.
const wireControl = "the control"

// controlText returns that needle. It is not the marker itself, because a log may quote it.
func (h *allAPIs) controlText() string { return "sent-in-the-clear-" + h.mark[6:] }

// collectBundle collects a support bundle while requests with the marker in their keys are in progress.
func (h *allAPIs) collectBundle() {
	h.T.Helper()
	file := filepath.Join(h.given, "bundle.tar.gz")
	testkit.Eventually(h.T, "a support bundle has all files of all members", func() error {
		testkit.Check(h.T, os.RemoveAll(file))
		if out, err := h.Run("debug", "bundle", "--cpu-profile", "2s", "--out", file); err != nil || strings.Contains(out, "Missing") {
			return fmt.Errorf("got %q (%v), want a complete bundle", out, err)
		}
		return nil
	})
	h.bundle = fixture.UnpackBundle(h.T, file)
}

// canary looks for everything that was written, in each form, in every file of members, agent and plugin, in every log and in the support bundle.
func (h *allAPIs) canary() {
	t := h.T
	t.Helper()
	needles := formsOf("the marker", []byte(h.mark))
	for name, b := range h.secrets {
		maps.Copy(needles, formsOf(name, b))
	}
	needles[wireControl] = []byte(h.controlText())
	files, size, hits := 0, int64(0), 0
	search := func(where string, data []byte, more map[string][]byte) {
		for _, set := range []map[string][]byte{needles, more} {
			for what, b := range set {
				if i := bytes.Index(data, b); i >= 0 {
					if hits++; hits <= 40 {
						t.Errorf("%s is readable in %s at %d: %q", what, where, i, data[max(0, i-120):min(len(data), i+160)])
					}
				}
			}
		}
	}
	testkit.Check(t, filepath.WalkDir(h.Dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		data, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		files, size = files+1, size+int64(len(data))
		more := keyForms()
		if rest, _ := filepath.Rel(h.Dir, path); strings.Contains(rest, "/home/") {
			more = nil // a client context is a user's own key
		}
		search(path, append([]byte(filepath.Base(path)+"\n"), data...), more)
		return nil
	}))
	for _, p := range h.all {
		size += int64(len(p.Log.String()))
		search("the log of "+strings.Join(p.Cmd.Args[1:4], " "), []byte(p.Log.String()), keyForms())
	}
	for name, data := range h.bundle {
		more := keyForms()
		more["the prefix of the encryption configuration"] = []byte(`"/registry`)
		files, size = files+1, size+int64(len(data))
		search(name+" of the support bundle", data, more)
	}
	found, dropped := h.wire.search(needles)
	for what, n := range found {
		if what == wireControl {
			continue
		}
		hits++
		t.Errorf("%s is readable on the wire, %d times", what, n)
	}
	if found[wireControl] != 1 {
		t.Errorf("the capture contains the plaintext control %d times, want 1", found[wireControl])
	}
	packets := h.wire.packets
	t.Logf("captured %d packets with %d bytes", packets, h.wire.bytes)
	record.Target(t, "secret-leakage", packets > 0, "A search for %d secrets in %d files, %d logs and %s packets had %d matches. The capture dropped %s packets.",
		len(h.secrets)+1, files, len(h.all), fixture.Thousands(packets), hits, fixture.Thousands(dropped))
	t.Logf("searched %d files and %d logs, %d bytes, for %d forms of %d secrets: %d hits", files, len(h.all), size, len(needles), len(h.secrets)+1, hits)
	if files < 30 || len(needles) < 60 {
		t.Errorf("searched %d files for %d forms, want at least 30 and 60", files, len(needles))
	}
	h.proveNeedles()
}

// formsOf returns what of a secret would stand in a file: itself, in hexadecimal, in base64 wherever it begins.
func formsOf(what string, b []byte) map[string][]byte {
	forms := map[string][]byte{what: b, what + ", in hexadecimal": []byte(hex.EncodeToString(b))}
	for shift := range 3 { // as part of something longer
		text := base64.RawStdEncoding.EncodeToString(append(make([]byte, shift), b...))
		text = text[(shift*8+5)/6:]
		if (shift+len(b))%3 != 0 {
			text = text[:len(text)-1] // shared with what follows
		}
		forms[fmt.Sprintf("%s, in base64 (%d)", what, shift)] = []byte(text)
	}
	return forms
}

// proveNeedles: what is searched for is what stands in the files that users keep, and in every form of what is longer.
func (h *allAPIs) proveNeedles() {
	h.T.Helper()
	for shift := range 3 {
		longer := strings.Repeat("x", shift) + h.mark + "tail"
		for form, text := range map[string]string{"plain": longer, "hexadecimal": hex.EncodeToString([]byte(longer)), "base64": base64.StdEncoding.EncodeToString([]byte(longer))} {
			found := false
			for _, needle := range formsOf("", []byte(h.mark)) {
				found = found || strings.Contains(text, string(needle))
			}
			if !found {
				h.T.Errorf("the marker after %d bytes would not be found in %s", shift, form)
			}
		}
	}
	data, err := os.ReadFile(h.encryption(0))
	testkit.Check(h.T, err)
	if !bytes.Contains(data, h.secrets["encryption key 1, base64"]) {
		h.T.Error("the needle of the encryption key is not what users wrote")
	}
	key, err := os.ReadFile(filepath.Join(h.given, "admin-boss", "key.pem"))
	testkit.Check(h.T, err)
	if !bytes.Contains(key, h.secrets["private key of admin boss, PEM"]) {
		h.T.Error("the needle of a private key is not what users got")
	}
}
