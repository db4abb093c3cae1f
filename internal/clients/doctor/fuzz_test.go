package doctor

import (
	"testing"
	"testing/fstest"

	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

// FuzzFile: whatever a file has in it, each system reads it or says what is wrong, and shows no character that controls a terminal.
func FuzzFile(f *testing.F) {
	for _, text := range []string{
		"[Service]\nEnvironment=\"A=http://0.0.0.0:1\" B='x'\nEnvironmentFile=-/x\nExecStart=/bin/sh -c \"exec etcd --listen-client-urls ${A} --cert-file=c $B\"\n",
		"[Socket]\nListenStream=2375\n", "ETCD_LISTEN_CLIENT_URLS=\"https://u:p@10.0.0.1:1,\nhttp://[::1]:2\" # x\n", "DOCKER_OPTS='-H tcp://0.0.0.0:1 --tls'\n",
		"listen-client-urls: http://0.0.0.0:1\npeer-transport-security: {auto-tls: yes}\n",
		"data_dir = \"/d\"\nserver = true\nencrypt = \"YWFhYWFhYWFhYWFhYWFhYQ==\"\ntls { defaults { ca_file = \"a\" } }\nclient_addr = \"{{ GetPrivateIP }} 127.0.0.1\"\n",
		`{"data_dir": "/d", "hosts": ["tcp://:1"], "tls": true, "addresses": {"http": "0.0.0.0"}, "ports": {"http": 1}}`,
		apiServer, "kind: EncryptionConfiguration\nresources:\n- resources: [secrets]\n  providers: [{identity: {}}, {aescbc: {keys: [{name: a, secret: YWFhYWFhYWFhYWFhYWFhYQ==}]}}]\n",
		"a: &a [*a]\n", "services:\n  d:\n    image: docker:dind\n    volumes: [./a:/b]\n    environment: {DOCKER_TLS_CERTDIR: ''}\n", "name: a\nlisten: {metrics: http://127.0.0.1:1}\nseal: {kek: 'file:/x'}\n",
		"#cloud-config\nunits:\n- content: |\n    [Service]\n    ExecStart=/usr/bin/dockerd -H 0.0.0.0:1\n", "{{", "\x00",
		"#!/bin/sh\nset -a; A=${B:-x}; a=(1 2); f() { exec \"$@\"; }\nif [ -f e ]; then . e; fi\ncat <<E | tee c.json\n{\"server\": true}\nE\nfor i in 1; do f env etcd $A $(id) \"${a[@]}\"; done\n",
		"#!/bin/sh\ndocker run -dv ./a:/consul/config --mount src=a,dst=/b --entrypoint '[\"sh\"]' --env-file x -e A bitnami/consul -c 'consul agent'\n",
		"FROM bitnami/etcd:3\nARG A=b\nENV B=$A\nCOPY [\"a\", \"/b\"]\nRUN echo a >b\nCMD [\"etcd\"]\n",
		"x-a: &a {image: consul, env_file: x}\nservices:\n  a: {<<: *a, extends: b, configs: [c]}\n  b: {command: '${A:-agent}'}\nconfigs: {c: {content: a}}\n",
		"kind: List\nitems:\n- {kind: Secret, metadata: {name: a}, data: {a: YQ==}}\n- containers: [{image: etcd, envFrom: [{secretRef: {name: a}}], args: [$(a)], volumeMounts: [{name: v, mountPath: /v}]}]\n  volumes: [{name: v, secret: {secretName: a}}]\n",
		"write_files: [{path: /a, encoding: b64, content: YQ==}]\nruncmd: [[etcd, -h]]\nservices: ['docker:dind']\n", "[Container]\nImage=etcd\nExec=etcd\n",
		"-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n",
	} {
		for system := range Systems() {
			f.Add(uint8(system), text)
		}
	}
	f.Fuzz(func(t *testing.T, number uint8, text string) {
		system := Systems()[int(number)%len(Systems())]
		for _, name := range []string{"x.json", "x"} {
			fuzztest.Bounded(t, 40*len(text)+512<<10, func() {
				r, err := hostOf(system, fstest.MapFS{name: &fstest.MapFile{Data: []byte(text)}}, name).run(t.Context())
				if err != nil {
					t.Fatal(err)
				}
				for _, f := range r.Findings {
					if f.What != Plain(f.What) || f.Change != Plain(f.Change) {
						t.Errorf("%q %q", f.What, f.Change)
					}
				}
			})
		}
	})
}
