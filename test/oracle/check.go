package main

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"unicode/utf8"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
)

// This file puts the question "Can X do Y?" for each request that one such question describes, and
// compares the answer with what the server did. The console and `holdfast access check` use this route.

const checkPath = "/holdfast/v1/access/check"

// compareAnswer returns how the answer to a question differs from the result of the real request. An
// identity that the server does not know has no access.
func compareAnswer(question object, answer response, passed bool) string {
	if answer.status != http.StatusOK && answer.status != http.StatusNotFound {
		return fmt.Sprintf("the check %s fails with %d %.300s", encode(question), answer.status, answer.raw)
	}
	if allowed := at(answer.body, "allowed") == true; allowed != passed {
		return fmt.Sprintf("the request passed = %t, but the check %s says %.300s", passed, encode(question), answer.raw)
	}
	return ""
}

// etcdQuestion returns the question for a request that needs one permission on a key or a prefix, or nil.
func etcdQuestion(c Case) object {
	var verb, key, end string
	switch r := c.Req.(type) {
	case *etcdserverpb.RangeRequest:
		verb, key, end = "read", string(r.Key), string(r.RangeEnd)
	case *pbPut:
		if c.Method != "put" || r.PrevKv || r.Lease != 0 {
			return nil
		}
		verb, key = "write", string(r.Key)
	case *pbDel:
		if r.PrevKv {
			return nil
		}
		verb, key, end = "write", string(r.Key), string(r.RangeEnd)
	}

	if key == "" || !utf8.ValidString(key) {
		return nil
	}
	if end == "" {
		return object{"verb": verb, "resource": key}
	}
	for prefix, bounds := range prefixRanges {
		if bounds == [2]string{key, end} {
			return object{"verb": verb, "resource": prefix, "prefix": true}
		}
	}
	return nil
}

// checkAgrees compares the answer to "Can X do Y?" with a request to etcd's API.
func (l *lane) checkAgrees(c Case, who caller, got received) string {
	question := etcdQuestion(c)
	if l.world.etcd || question == nil || got.refusal != granted && !sameWords(got.refusal, denied) {
		return ""
	}

	switch {
	case l.world.secured && who.token != nil:
		return "" // A question cannot name a certificate together with another user's token.
	case l.world.secured:
		question["name"], question["kind"] = who.cert, who.role
	case !l.on:
		return "" // The caller is no user.
	case who.token != nil:
		question["name"] = who.token.user
	default:
		question["name"] = who.cert
	}
	if question["name"] == "" {
		return ""
	}

	master := l.master()
	_, token, err := l.resolveCaller(master)
	if err != nil {
		return err.Error()
	}
	web, base := l.wire.web(master.Cert)
	req, err := http.NewRequest("POST", base+checkPath, strings.NewReader(encode(question)))
	if err != nil {
		return err.Error()
	}
	req.Header.Set("Authorization", token)
	answer, err := exchange(web, req)
	if err != nil {
		return err.Error()
	}

	l.tally["questions"]++
	return compareAnswer(question, answer, got.refusal == granted)
}

// checkAgrees compares the answer to "Can X do Y?" with a request to Consul's API.
func (r *aclRunner) checkAgrees(c *aclCase, got *response) error {
	verb := map[string]string{"kv.get": "read", "kv.put": "write", "kv.delete": "write", "kv.tree": "write"}[c.Do]
	token := r.acls.objects["token"][c.As]
	if r.consul || c.Client || verb == "" || token == nil || got.outcome != passed && got.outcome != forbidden {
		return nil
	}

	name := cmp.Or(token.id, c.As) // A subject has no accessor ID.
	question := object{"name": name, "verb": verb, "resource": "consul-kv:" + c.Name, "prefix": c.Do == "kv.tree"}
	answer, err := r.send(&aclCase{As: manager}, "POST", checkPath, encode(question))
	if err != nil {
		return err
	}

	r.tally["questions"]++
	if d := compareAnswer(question, answer, got.outcome == passed); d != "" {
		return errors.New(d)
	}
	return nil
}
