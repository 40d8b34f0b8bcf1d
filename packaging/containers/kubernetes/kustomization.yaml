# Three sites (docs/operate/containers.md). Each has its own StatefulSet, because Kubernetes reuses
# ordinals and a site ID must never return with an empty disk.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: payswitch
resources:
  - cluster.yaml
  - network.yaml
  - site-1
  - site-2
  - site-3
images:
  - name: payswitch
    newName: registry.example/payswitch
    newTag: 0.10.0
