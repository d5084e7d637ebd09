# The values of deploy/kubernetes: three coordinators and three brokers.
plainNames: true
image: {tag: latest}
coordinators: {dedicated: true}
