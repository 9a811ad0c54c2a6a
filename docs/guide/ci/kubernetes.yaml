# Runs one campaign in four shards. Start it with `kubectl create -f`, with another BLOCK each time. An interrupted
# shard resumes from its directory on the volume. When all are complete, run:
#   tribunal merge /results/block-1/shard-* --out /results/block-1/merged
apiVersion: batch/v1
kind: Job
metadata:
  generateName: tribunal-nightly-
spec:
  completionMode: Indexed
  completions: 4
  parallelism: 4
  backoffLimit: 8
  # Replace a pod only after it has terminated, so that two pods never write to one shard's directory.
  podReplacementPolicy: Failed
  template:
    spec:
      restartPolicy: Never
      containers:
        - name: campaign
          image: tribunal:0.1.0
          # The paths in a campaign file are relative to this directory.
          workingDir: /campaigns
          env:
            - name: BLOCK
              value: "1"
          command: ["sh", "-c"]
          args:
            - >-
              exec tribunal campaign nightly.toml --block "$BLOCK" --shard "$((JOB_COMPLETION_INDEX + 1))/4"
              --fail-on harness --out "/results/block-$BLOCK/shard-$JOB_COMPLETION_INDEX"
          resources:
            requests:
              cpu: "2"
              memory: 4Gi
            # Tribunal starts one run for each core of this limit. Without a limit, it would use every core of the node.
            limits:
              cpu: "2"
          volumeMounts:
            - name: campaigns
              mountPath: /campaigns
            - name: results
              mountPath: /results
      volumes:
        - name: campaigns
          configMap:
            name: tribunal-campaigns
        - name: results
          persistentVolumeClaim:
            claimName: tribunal-results
