// Command oracle tests authorization. It sends requests of all kinds to all listeners of a server, as every kind of caller, and compares each answer with a model of
// the callers' rights.
//
// Job: generate cases from a seed (a caller, a request, earlier cases), predict the whole answer with the model, send the request, compare, check that a refused request
// has changed nothing, follow open watches, and reduce a difference to a few lines that can be replayed. Not its job: speed, faults, several members (see test/e2e and
// test/lab).
//
// The model is independent of the server's code and imports nothing from it. It handles sets of keys one key at a time. rights.go has the rights (etcd's rules;
// docs/SECURITY.md for certificates and roles), store.go has the answers and changes of allowed requests, and listeners_gen.go has one line for each endpoint that is not
// etcd's. The files acl_*.go cover Consul's API with ACLs: acl_rules.go and acl_predict.go are the model, and acl_variants.go lists the known differences and the
// planted weaknesses. subjects.go adds the subjects of `holdfast server` to both models. admin.go and acl_admin.go add the admin routes whose permissions
// depend on keys.
package main
