image: p2pledger          # as built from packages/container/Containerfile and pushed to your registry
founded: false            # while false, the pod idles so that you can create the node's home in it; then set it to true
peers: {}                 # every other member, for example "Lakeside Hospital": "ledger.lakeside.example:7420"
storage: 100Gi            # use a local disk, never a network share
storageClass: ""
service: ClusterIP        # use LoadBalancer or NodePort if other members connect from outside the cluster
resources: {}
