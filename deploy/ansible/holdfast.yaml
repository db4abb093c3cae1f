# Installs and updates a cluster on the hosts of the group "holdfast". See docs/cluster/ansible.md.
#   holdfast_deb:   the absolute path of the package
#   holdfast_files: the absolute path of the directory of `holdfast init`, with your apply.yaml
- name: Copy the files, and start the hosts that have no running member
  hosts: holdfast
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Refuse a host whose member was created without these files
      ansible.builtin.shell: |
        [ -e /etc/holdfast/join-secret ] || [ ! -e /var/lib/holdfast/data ] || {
          echo "This host has data, but no join secret. See 'Join a cluster' in docs/start/installation.md."; exit 1; }
      changed_when: false

    - name: Copy the package
      ansible.builtin.copy: {src: "{{ holdfast_deb }}", dest: /var/cache/holdfast.deb, mode: "0644"}

    # A running member reads some of the files at once, so they are installed only if they are valid.
    - name: Validate the files
      vars: {staged: /var/cache/holdfast-staged}
      check_mode: false
      diff: false
      block:
        - name: Create a private directory
          ansible.builtin.file: {path: "{{ staged }}", state: directory, owner: root, mode: "0700"}
          changed_when: false

        - name: Copy the files to that directory
          ansible.builtin.copy: {src: "{{ holdfast_files }}/{{ item }}", dest: "{{ staged }}/{{ item }}", mode: "0600"}
          loop: [join-secret, holdfast.yaml]
          changed_when: false
          no_log: true

        - name: Check the configuration and the join secret
          ansible.builtin.shell: |
            program=holdfast
            if dpkg-deb --extract /var/cache/holdfast.deb package 2>/dev/null; then program=package/usr/bin/holdfast; fi
            sed -i 's#/etc/holdfast/join-secret#join-secret#' holdfast.yaml
            $program server --config holdfast.yaml --print-config >effective.yaml 2>messages &&
              ! grep -q 'cluster.secret-file was not checked' messages || { cat messages >&2; exit 1; }
            grep -q '^ *members:' effective.yaml || { echo "holdfast.yaml has no cluster.members." >&2; exit 1; }
          args: {chdir: "{{ staged }}"}
          changed_when: false
      always:
        - name: Remove the private directory
          ansible.builtin.file: {path: "{{ staged }}", state: absent}
          changed_when: false

    - name: Create the service's group
      ansible.builtin.group: {name: holdfast, system: true}

    - name: Create the configuration directory
      ansible.builtin.file: {path: /etc/holdfast, state: directory, owner: root, mode: "0755"}

    - name: Copy the files before the package can start the service
      ansible.builtin.copy:
        src: "{{ holdfast_files }}/{{ item.name }}"
        dest: /etc/holdfast/{{ item.name }}
        owner: root
        group: "{{ item.group }}"
        mode: "{{ item.mode }}"
      loop:
        - {name: join-secret, group: holdfast, mode: "0640"}
        - {name: environment, group: root, mode: "0600"}
        - {name: holdfast.yaml, group: holdfast, mode: "0644"}
        - {name: apply.yaml, group: root, mode: "0644"}
      when: item.name != 'environment' or (holdfast_files ~ '/environment') is exists
      no_log: "{{ item.mode != '0644' }}"
      diff: "{{ ansible_diff_mode and item.mode == '0644' }}"
      register: files

    # A running member follows the cluster section. Unlike a handler, this file survives an interrupted run.
    - name: Record the settings that need a restart
      ansible.builtin.copy:
        content: "{{ lookup('file', holdfast_files ~ '/holdfast.yaml') | from_yaml | combine({'cluster': none}) | to_yaml | hash('sha256') }}"
        dest: /etc/holdfast/.settings
        mode: "0600"

    - name: Find the hosts that have no running member
      ansible.builtin.shell: |
        if ! systemctl is-active --quiet holdfast || holdfast status -o json | grep -q '^  "waiting": true'; then echo idle; fi
      register: member
      changed_when: false
      check_mode: false

    - name: Start those hosts together
      ansible.builtin.import_tasks: member.yaml
      when: member.stdout == 'idle'
  environment: &local
    HOLDFAST_ENDPOINTS: unix:///run/holdfast-admin/admin.sock

- name: Update the running members one at a time
  hosts: holdfast
  become: true
  gather_facts: false
  serial: 1
  environment: *local
  tasks:
    - name: Update the member
      ansible.builtin.import_tasks: member.yaml
      when: member.stdout != 'idle'

- name: Set up the cluster
  hosts: holdfast
  become: true
  gather_facts: false
  any_errors_fatal: true
  environment: *local
  tasks:
    - name: Let the members read the changed files
      ansible.builtin.wait_for: {timeout: 5}
      when: files is changed

    - name: Check that the members accept the files, and that no host has bootstrapped a cluster alone
      ansible.builtin.command: holdfast status -o json
      register: status
      changed_when: false
      until: >-
        status.rc == 0 and status.stdout is not search('"reason": "(cluster-config|join-secret|other-cluster)"')
      retries: 3
      delay: 3
      check_mode: false

    - name: Apply apply.yaml
      ansible.builtin.command: holdfast apply -f /etc/holdfast/apply.yaml -o json
      run_once: true
      register: applied
      changed_when: applied.rc == 0 and (applied.stdout | from_json).changed
      until: applied.rc != 1
      when: not ansible_check_mode
