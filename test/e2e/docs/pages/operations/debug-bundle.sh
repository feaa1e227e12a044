#: needs unzip
#: varies
openssl rand -hex 32 >token
background dev tidewater dev --admin-addr 127.0.0.1:33602 --admin-token-file token
ready 33602

#: after debug bundle
prints ' 0$' tidewater debug bundle --admin 127.0.0.1:33602 --token-file token --cpu-profile 0 --file second.zip
unzip -q second.zip -d second
prints '^Type: ' inline 'go tool pprof' -top "$(find second -name heap.pprof)"
