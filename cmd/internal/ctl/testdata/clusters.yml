# Clusters as their keys are in the store, by scope: what the command line is compared with Patroni's over. API stands for
# the address of a REST API.
three:
  config: '{"ttl":20,"loop_wait":5,"retry_timeout":5,"postgresql":{"use_pg_rewind":true,"parameters":{"max_connections":50,"work_mem":"5MB"}}}'
  initialize: '7711086890896456014'
  leader: node-1
  status: '{"optime":50331840,"slots":{"node_1":50331840}}'
  history: '[[1,50616232,"no recovery target specified","2026-11-22T19:57:31.528529+00:00","node-2"],[2,50616864,"no recovery target specified","2026-11-22T19:58:48.444529+00:00","node-1"]]'
  members/node-1: '{"conn_url":"postgres://127.0.0.1:15431/postgres","api_url":"http://API/patroni","state":"running","role":"primary","version":"4.1.4","xlog_location":50331840,"timeline":3}'
  members/node-2: '{"conn_url":"postgres://127.0.0.1:15432/postgres","api_url":"http://API/patroni","state":"running","role":"replica","version":"4.1.4","xlog_location":50331840,"replay_lsn":50331840,"receive_lsn":50331840,"replication_state":"streaming","timeline":3}'
  members/node-3: '{"conn_url":"postgres://127.0.0.1:15433/postgres","api_url":"http://API/patroni","state":"running","role":"replica","version":"4.1.4","xlog_location":30331840,"replay_lsn":30331840,"receive_lsn":31331840,"replication_state":"in archive recovery","timeline":3}'
plain:
  config: '{"ttl":30,"loop_wait":10,"retry_timeout":10,"maximum_lag_on_failover":1048576}'
  initialize: '7711086890896456014'
  leader: a
  status: '{"optime":4294967296}'
  history: '[]'
  members/a: '{"conn_url":"postgres://10.0.0.1:5432/postgres","api_url":"http://API/patroni","state":"running","role":"primary","version":"4.1.4","xlog_location":4294967296,"timeline":1}'
  members/b: '{"conn_url":"postgres://10.0.0.2/postgres","api_url":"http://API/patroni","state":"stopped","role":"replica","version":"4.1.4"}'
  members/c: '{"conn_url":"postgres://10.0.0.3:5432/postgres","api_url":"http://API/patroni","state":"creating replica","role":"uninitialized","version":"4.1.4"}'
empty: {}
initializing:
  initialize: ''
  members/x: '{"conn_url":"postgres://10.0.0.1:5432/postgres","api_url":"http://API/patroni","state":"initializing new cluster","role":"uninitialized","version":"4.1.4"}'
leaderless:
  config: '{"ttl":30}'
  initialize: '7711086890896456014'
  history: '[[1,100,"old"],[2,200,"short"],[3,300,"four, with a comma","2026-01-01T00:00:00+00:00"]]'
  members/x: '{"conn_url":"postgres://10.0.0.1:5432/postgres","api_url":"http://API/patroni","state":"running","role":"replica","version":"4.1.4","xlog_location":83886080,"replay_lsn":83886080,"receive_lsn":83886080,"timeline":1}'
ghost:
  config: '{}'
  initialize: '7711086890896456014'
  leader: nobody
  status: '50331840'
  members/x: '{"conn_url":"postgres://10.0.0.1:5432/postgres","api_url":"http://API/patroni","state":"running","role":"replica","version":"4.1.4","xlog_location":50331840,"timeline":1}'
sync:
  config: '{"synchronous_mode":true,"synchronous_node_count":2}'
  initialize: '7711086890896456014'
  leader: n1
  status: '{"optime":50331840}'
  sync: '{"leader":"n1","quorum":0,"sync_standby":"N2"}'
  members/n1: '{"conn_url":"postgres://10.0.0.1:5432/postgres","api_url":"http://API/patroni","state":"running","role":"primary","version":"4.1.4","xlog_location":50331840,"timeline":1}'
  members/n2: '{"conn_url":"postgres://10.0.0.2:5432/postgres","api_url":"http://API/patroni","state":"running","role":"replica","version":"4.1.4","xlog_location":50331840,"replay_lsn":50331840,"receive_lsn":50331840,"replication_state":"streaming","timeline":1}'
  members/n3: '{"conn_url":"postgres://10.0.0.3:5432/postgres","api_url":"http://API/patroni","state":"running","role":"replica","version":"4.1.4","xlog_location":50331840,"replay_lsn":49807552,"receive_lsn":48758977,"replication_state":"streaming","timeline":1}'
quorum:
  config: '{"synchronous_mode":"quorum"}'
  initialize: '7711086890896456014'
  leader: n1
  status: '{"optime":50331840}'
  sync: '{"leader":"n1","quorum":1,"sync_standby":"n2,n3"}'
  members/n1: '{"conn_url":"postgres://10.0.0.1:5432/postgres","api_url":"http://API/patroni","state":"running","role":"primary","version":"4.1.4","xlog_location":50331840,"timeline":1}'
  members/n2: '{"conn_url":"postgres://10.0.0.2:5432/postgres","api_url":"http://API/patroni","state":"running","role":"replica","version":"4.1.4","xlog_location":60331840,"replay_lsn":60331840,"receive_lsn":60331840,"replication_state":"streaming","timeline":1}'
  members/n3: '{"conn_url":"postgres://10.0.0.3:5432/postgres","api_url":"http://API/patroni","state":"running","role":"replica","version":"4.1.4","timeline":1}'
tags:
  config: '{"ttl":30}'
  initialize: '7711086890896456014'
  leader: t1
  status: '{"optime":50331840}'
  members/t1: '{"conn_url":"postgres://[fd00::1]:5432/postgres","api_url":"http://API/patroni","state":"running","role":"primary","version":"4.1.4","tags":{"clonefrom":true,"zone":"a-1"},"xlog_location":50331840,"timeline":1}'
  members/t2: '{"conn_url":"postgres://10.0.0.2:5432/postgres","api_url":"http://API/patroni","state":"running","role":"replica","version":"4.1.4","tags":{"list":[1,"2",null],"map":{"a":"ünïcode","b":1.5},"nofailover":true,"note":"yes: it is","replicatefrom":"t3"},"xlog_location":50331840,"replay_lsn":50331840,"receive_lsn":50331840,"replication_state":"streaming","timeline":1}'
  members/t3: '{"conn_url":"postgres://10.0.0.3:5432/postgres","api_url":"http://API/patroni","state":"running","role":"replica","version":"4.1.4","tags":{"empty":"","failover_priority":0,"number":"12","text":"true"},"xlog_location":50331840,"replay_lsn":50331840,"receive_lsn":50331840,"replication_state":"streaming","timeline":1}'
  members/t4: '{"conn_url":"postgres://10.0.0.4:5432/postgres","api_url":"http://API/patroni","state":"running","role":"replica","version":"4.1.4","tags":{"replicatefrom":"t2"},"xlog_location":50331840,"replay_lsn":50331840,"receive_lsn":50331840,"replication_state":"streaming","timeline":1}'
  members/t5: '{"conn_url":"postgres://10.0.0.5:5432/postgres","api_url":"http://API/patroni","state":"running","role":"replica","version":"4.1.4","tags":{"replicatefrom":"gone"},"xlog_location":50331840,"replay_lsn":50331840,"receive_lsn":50331840,"replication_state":"streaming","timeline":1}'
waiting:
  config: '{"ttl":30,"pause":true}'
  initialize: '7711086890896456014'
  leader: w1
  status: '{"optime":50331840}'
  failover: '{"leader":"w1","member":"w2","scheduled_at":"2036-01-01T01:02:03.5+01:00"}'
  members/w1: '{"conn_url":"postgres://10.0.0.1:5432/postgres","api_url":"http://API/patroni","state":"running","role":"primary","version":"4.1.4","pause":true,"pending_restart":true,"pending_restart_reason":{"max_connections":{"old_value":"100","new_value":"101"},"shared_preload_libraries":{"old_value":"pg_stat_statements","new_value":"pg_stat_statements,auto_explain"}},"scheduled_restart":{"schedule":"2036-01-01T00:00:00+00:00","postgres_version":"15.9","restart_pending":true,"postmaster_start_time":"2026-11-22 19:55:24.909680+00:00"},"xlog_location":50331840,"timeline":1}'
  members/w2: '{"conn_url":"postgres://10.0.0.2:5432/postgres","api_url":"http://API/patroni","state":"running","role":"replica","version":"4.1.4","pause":true,"scheduled_restart":{"schedule":"2036-01-01T00:00:00+00:00"},"xlog_location":50331840,"replay_lsn":50331840,"receive_lsn":50331840,"replication_state":"streaming","timeline":1}'
  members/w3: '{"conn_url":"postgres://10.0.0.3:5432/postgres","api_url":"http://API/patroni","state":"running","role":"replica","version":"4.1.4","pause":true,"pending_restart":true,"pending_restart_reason":{"max_connections":{"old_value":"100","new_value":"101"}},"xlog_location":50331840,"replay_lsn":50331840,"receive_lsn":50331840,"replication_state":"streaming","timeline":1}'
pending:
  config: '{"ttl":30,"loop_wait":10}'
  initialize: '7711086890896456014'
  leader: w1
  status: '{"optime":50331840}'
  members/w1: '{"conn_url":"postgres://10.0.0.1:5432/postgres","api_url":"http://API/patroni","state":"running","role":"primary","version":"4.1.4","pending_restart":true,"xlog_location":50331840,"timeline":1}'
  members/w2: '{"conn_url":"postgres://10.0.0.2:5432/postgres","api_url":"http://API/patroni","state":"running","role":"replica","version":"4.1.4","scheduled_restart":{"schedule":"2036-01-01T00:00:00+00:00"},"xlog_location":50331840,"replay_lsn":50331840,"receive_lsn":50331840,"replication_state":"streaming","timeline":1}'
standby:
  config: '{"ttl":30,"standby_cluster":{"host":"10.9.9.9","port":5432,"primary_slot_name":"x"}}'
  initialize: '7711086890896456014'
  leader: s1
  status: '{"optime":50331840}'
  members/s1: '{"conn_url":"postgres://10.0.0.1:5432/postgres","api_url":"http://API/patroni","state":"running","role":"standby_leader","version":"4.1.4","xlog_location":50331840,"replay_lsn":50331840,"receive_lsn":50331840,"replication_state":"streaming","timeline":1}'
  members/s2: '{"conn_url":"postgres://10.0.0.2:5432/postgres","api_url":"http://API/patroni","state":"running","role":"replica","version":"4.1.4","xlog_location":50331840,"replay_lsn":50331840,"receive_lsn":50331840,"replication_state":"streaming","timeline":1}'
old:
  config: '{"ttl":30}'
  initialize: '7711086890896456014'
  leader: o1
  optime/leader: '50331840'
  members/o1: '{"conn_url":"postgres://10.0.0.1:5432/postgres","api_url":"http://API/patroni","state":"running","role":"master","version":"2.0.2","xlog_location":50331840,"timeline":1}'
  members/o2: '{"conn_url":"postgres://10.0.0.2:5432/postgres","api_url":"http://API/patroni","state":"running","role":"replica","version":"3.0.0","xlog_location":40331840,"timeline":1}'
  members/o3: '{"conn_url":"postgres://10.0.0.3:5432/postgres","api_url":"http://API/patroni","state":"streaming","role":"replica","version":"3.0.0","xlog_location":40331840,"timeline":1}'
broken:
  config: 'not JSON'
  initialize: '7711086890896456014'
  leader: b1
  status: '{"optime":"50331840"}'
  history: '{"not":"a list"}'
  failover: '{}'
  members/b1: '{"conn_url":"postgres://10.0.0.1:5432/postgres","api_url":"http://API/patroni","state":"running","role":"primary","xlog_location":50331840,"timeline":1}'
  members/b2: 'nothing'
  members/b3: '{"state":"running","role":"replica"}'
words:
  config: '{"ttl":30,"loop_wait":10.0,"failsafe_mode":true,"pause":null,"tags":{"yes":"no","null":"null","1":"1","on":true,"y":"n"},"ignore_slots":[{"name":"a","type":"physical"},{"database":"x y","plugin":"test_decoding"},[],[1,[2,3]],{}],"slots":{},"empty":"","space":" a ","long":"the quick brown fox jumps over the lazy dog the quick brown fox jumps over the lazy dog the quick brown fox jumps over the lazy dog the quick brown fox jumps over the lazy dog the quick brown fox jumps over the lazy dog","postgresql":{"pg_hba":["host all all 0.0.0.0/0 md5","host replication \"rep user\" 10.0.0.0/8 scram-sha-256","local all all trust # end"],"parameters":{"archive_command":"test ! -f /a/%f && cp %p /a/%f","restore_command":"cp ''/a/%f'' %p","log_line_prefix":"%t [%p]: [%l-1] ","shared_preload_libraries":"","unix_socket_directories":"/tmp,/run","search_path":"\"$user\", public","wal_keep_size":"128MB","checkpoint_timeout":"5min","random_page_cost":1.1,"big":12345678901234567890,"float":1e+20,"tiny":1e-07,"date":"2026-01-01","octal":"010","hex":"0x1F","sexagesimal":"1:30","ref":"*x","anchor":"&x","tag":"!x","dash":"- x","question":"? x","colon":"a: b","end":"a:","hash":"a #b","percent":"%x","at":"@x","back":"`x","tilde":"~","equals":"=","merge":"<<","dots":"...","lines":"a\nb\n\nc\n","tab":"a\tb","unicode":"äöü 漢 😀","control":"a\u0007b","quote":"it''s \"so\"","brace":"{x}","bracket":"[x]","comma":"a, b","pipe":"|","gt":">","plus":"+1","dot":".5","inf":".inf","under":"1_000","true":"True","bin":"0b1","e":"1e3","nel":"a\u0085b","bs":"a\\b"}}}'
  initialize: '7711086890896456014'
wörter:
  config: '{"ttl":30}'
  initialize: '7711086890896456014'
  leader: knoten-ä
  status: '{"optime":50331840}'
  members/knoten-ä: '{"conn_url":"postgres://wörter.example:5432/postgres","api_url":"http://API/patroni","state":"running","role":"primary","version":"4.1.4","tags":{"ort":"Köln"},"xlog_location":50331840,"timeline":1}'
