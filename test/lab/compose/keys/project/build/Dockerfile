FROM busybox:lab AS full
ARG text number flag
COPY --from=extra file /built
RUN --mount=type=secret,id=token --mount=type=secret,id=other --mount=type=ssh,id=key,required \
    (echo "$text $number $flag"; cat /run/secrets/*; grep -e single -e several /etc/hosts | sort; grep -e processes -e core /proc/self/limits; \
    df /dev/shm | tail -n 1) >>/built
CMD ["sleep", "1000000"]

FROM busybox:lab
COPY extra/file /built
CMD ["sleep", "1000000"]
