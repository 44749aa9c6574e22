package dev.leasehold.spring;

import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.IdentityHashMap;
import java.util.Iterator;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.BiPredicate;
import org.hibernate.Hibernate;
import org.hibernate.engine.spi.SessionImplementor;
import org.hibernate.metamodel.MappingMetamodel;
import org.hibernate.type.CollectionType;
import org.hibernate.type.ComponentType;
import org.hibernate.type.EntityType;
import org.hibernate.type.ForeignKeyDirection;
import org.hibernate.type.Type;
import org.jspecify.annotations.Nullable;

/** Finds the entities whose {@code PostLoad} callbacks may have read an entity that has changed. */
final class PostLoadOrder {
  private final MappingMetamodel model;
  private final IdentityHashMap<Object, Node> nodes = new IdentityHashMap<>();

  /** An entity and its loaded associations. */
  private static final class Node {
    final Object entity;
    final Set<Node> targets = new LinkedHashSet<>();
    final List<Node> referrers = new ArrayList<>();

    /** The referrers that have it in a collection or on the inverse side of a one-to-one. */
    final Set<Node> parents = new LinkedHashSet<>();

    /** Whether a change reaches it other than through a parent. */
    boolean precedesParents;

    /** Whether it has changed, or a change reaches it through a child. */
    boolean precedesOtherChildren;

    Node(Object entity) {
      this.entity = entity;
    }

    /** Breaks the cycle between a parent and a child in the direction that the change travels. */
    boolean waitsFor(Node target) {
      return parents.contains(target)
          ? followsParent(target)
          : !(target.parents.contains(this) && target.followsParent(this));
    }

    private boolean followsParent(Node parent) {
      return !precedesParents && parent.precedesOtherChildren;
    }
  }

  private record Visit(Node node, Iterator<Node> targets) {}

  /** Records the associations that {@code session} has loaded so far. */
  PostLoadOrder(SessionImplementor session) {
    model = session.getFactory().getMappingMetamodel();
    var entries = List.of(session.getPersistenceContext().reentrantSafeEntityEntries());
    entries.forEach(it -> nodes.put(it.getKey(), new Node(it.getKey())));
    for (var it : entries) {
      if (Hibernate.isInitialized(it.getKey())) {
        var persister = it.getValue().getPersister();
        scan(node(it.getKey()), persister.getPropertyTypes(), persister.getValues(it.getKey()));
      }
    }
  }

  private Node node(Object entity) {
    return nodes.computeIfAbsent(entity, Node::new);
  }

  /** Returns {@code changed} and the entities that reach them, each after those that it reads. */
  List<Object> dependents(List<Object> changed) {
    List<Node> roots = changed.stream().map(this::node).toList();
    roots.forEach(it -> it.precedesOtherChildren = true);
    for (Node it : reaching(roots, (from, to) -> !from.parents.contains(to))) {
      it.precedesParents = true;
      it.parents.forEach(parent -> parent.precedesOtherChildren = true);
    }
    Set<Node> dependents = reaching(roots, (from, to) -> true);
    return postOrder(dependents);
  }

  private static Set<Node> reaching(List<Node> roots, BiPredicate<Node, Node> follows) {
    var found = new LinkedHashSet<>(roots);
    var queue = new ArrayDeque<>(roots);
    while (!queue.isEmpty()) {
      Node to = queue.remove();
      to.referrers.stream().filter(it -> follows.test(it, to) && found.add(it)).forEach(queue::add);
    }
    return found;
  }

  /** A long chain would overflow a recursion. */
  private static List<Object> postOrder(Set<Node> unvisited) {
    var order = new ArrayList<Object>();
    var path = new ArrayDeque<Visit>();
    for (Node root : List.copyOf(unvisited)) {
      if (unvisited.remove(root)) {
        path.push(new Visit(root, root.targets.iterator()));
      }
      while (!path.isEmpty()) {
        Visit visit = path.element();
        Node next = visit.targets.hasNext() ? visit.targets.next() : null;
        if (next == null) {
          order.add(path.pop().node.entity);
        } else if (visit.node.waitsFor(next) && unvisited.remove(next)) {
          path.push(new Visit(next, next.targets.iterator()));
        }
      }
    }
    return order;
  }

  private void scan(Node owner, Type[] types, Object[] values) {
    for (int i = 0; i < types.length; i++) {
      scan(owner, types[i], values[i], false);
    }
  }

  @SuppressWarnings({"deprecation", "removal"}) // only the persister knows the type of a map's keys
  private void scan(Node owner, Type type, @Nullable Object value, boolean isElement) {
    if (value == null || !EntityStates.isLoaded(value)) {
      return;
    }
    if (type instanceof ComponentType it) {
      scan(owner, it.getSubtypes(), it.getPropertyValues(value));
    } else if (type instanceof CollectionType it) {
      var persister = model.getCollectionDescriptor(it.getRole());
      it.getElementsIterator(value)
          .forEachRemaining(child -> scan(owner, persister.getElementType(), child, true));
      if (value instanceof Map<?, ?> map) {
        map.keySet().forEach(key -> scan(owner, persister.getIndexType(), key, true));
      }
    } else {
      Node target = nodes.get(Hibernate.unproxy(value));
      if (target != null) {
        owner.targets.add(target);
        target.referrers.add(owner);
        if (isElement
            || (type instanceof EntityType it
                && it.getForeignKeyDirection() == ForeignKeyDirection.TO_PARENT)) {
          target.parents.add(owner);
        }
      }
    }
  }
}
